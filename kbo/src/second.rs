pub use crate::backups::second::{Copier, Copies};
