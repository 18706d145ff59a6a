//! backups.
