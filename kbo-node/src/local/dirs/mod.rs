//! The operations on the node's directories. They decide what [`crate::data`] then does on the disk.

pub(crate) mod bridge;
pub(crate) mod data;
pub(crate) mod extent;
pub(crate) mod format;
pub(crate) mod log_dirs;
pub(crate) mod mounted_files;
pub(crate) mod needs;
pub(crate) mod shelter;
pub(crate) mod streams;
pub(crate) mod unmounted;
