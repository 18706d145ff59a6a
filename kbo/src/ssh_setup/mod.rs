//! ssh_setup.
