pub use crate::backups::local_store::LocalStore;
