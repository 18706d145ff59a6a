#![cfg_attr(fuzzing, no_main)]
//! See [`kbo_fuzz::registry`].
kbo_fuzz::target!(registry);
