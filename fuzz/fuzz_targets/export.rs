#![cfg_attr(fuzzing, no_main)]
//! See [`kbo_fuzz::export`].
kbo_fuzz::target!(export);
