pub use crate::backups::copy::CopyProgress;
