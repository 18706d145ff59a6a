#![cfg_attr(fuzzing, no_main)]
//! See [`kbo_fuzz::schemas`].
kbo_fuzz::target!(schemas);
