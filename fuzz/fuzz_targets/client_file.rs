#![cfg_attr(fuzzing, no_main)]
//! See [`kbo_fuzz::client_file`].
kbo_fuzz::target!(client_file);
