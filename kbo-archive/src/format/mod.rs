//! The archive format: a tar in zstd frames, followed by the list of its files.
//!
//! `tar` has the headers, and `paths` the names that entries may have. `encoder` compresses a tar into `seekable` frames, or
//! into `plain` ones for a repository. The [`file_list`] ends an archive, with the index of topics in its `index_frame`.
//! [`reader`] verifies an archive and hands out its entries.
//!
//! For a repository, [`repack`] splits an archive into the pieces of [`chunk`] and reassembles it, and [`chunked`] carries them
//! between a node and the central machine. Archives are made from snapshots, by `kbo_node::data::writer`.

pub mod chunk;
pub mod chunked;
pub mod encoder;
pub mod file_list;
pub(crate) mod index_frame;
pub mod paths;
pub mod plain;
pub mod reader;
pub mod repack;
pub(crate) mod seekable;
pub mod tar;
pub mod writer;
