//! The archive format: a tar in zstd frames, followed by the list of its files.
//!
//! `tar` has the headers, and `paths` the names that entries may have. `encoder` compresses a tar into `seekable` frames, or
//! into `plain` ones for a repository. The [`file_list`] ends an archive, with the index of topics in its `index_frame`.
//! [`reader`] verifies an archive and hands out its entries.
//!
//! For a repository, [`repack`] splits an archive into the pieces of [`chunk`] and reassembles it, and [`chunked`] carries them
//! between a node and the central machine. Archives are made from snapshots, by [`crate::node::writer`].

pub mod chunk;
pub mod chunked;
pub(crate) mod encoder;
pub mod file_list;
pub(crate) mod index_frame;
pub(crate) mod paths;
pub(crate) mod plain;
pub mod reader;
pub mod repack;
pub(crate) mod seekable;
pub(crate) mod tar;
