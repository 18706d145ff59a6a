#![cfg_attr(fuzzing, no_main)]
//! See [`kbo_fuzz::folder`].
kbo_fuzz::target!(folder);
