//! The index of 10 TB on brokers, without the data.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use kbo_core::manifest::Sha256;
use kbo_core::secret::Secret;
use kbo_repository::{Backend, Blob, BlobKind, Directory, Kind, PUBLISHED, Pack, Repository, list_pack};

use crate::brokers::{Batches, Brokers};
use crate::data::random;
use crate::tools::Tool;
use crate::{AGENTS, judge};

/// 10 TB in three replicas, in chunks of 1.86 MB.
const CHUNKS: usize = 1_800_000;
/// Chunks of half that size, compressed, in packs of 16 MiB.
const IN_A_PACK: usize = 16;
const PACKS_IN_A_FILE: usize = 1024;

fn id(seed: &mut u64) -> Sha256 {
    let mut bytes = [0; 32];
    for part in bytes.chunks_mut(8) {
        part.copy_from_slice(&random(seed).to_le_bytes());
    }
    Sha256(bytes)
}

/// A pack whose file has the right length, and takes no space.
fn hollow(directory: &Directory, seed: &mut u64) -> Pack {
    let blob = |at| Blob {
        id: id(seed),
        kind: BlobKind::Data,
        offset: at << 20,
        length: 1 << 20,
        uncompressed_length: Some(1_860_000),
    };
    let blobs: Vec<Blob> = (0..u32::try_from(IN_A_PACK).unwrap()).map(blob).collect();
    // The list is sealed, and followed by its length.
    let size = (IN_A_PACK << 20) + list_pack(&blobs).len() + 32 + 4;
    let id = id(seed);
    let file = File::create(directory.path(Kind::Pack, &id.to_string())).unwrap();
    file.set_len(size as u64).unwrap();
    Pack { id, blobs }
}

/// Backs brokers up into a repository with such an index.
pub(crate) fn simulate(work: &Path, megabytes: usize) {
    let tool = Tool::new(AGENTS, work);
    let directory = Directory::new(tool.store());
    let repository = Repository::open(Arc::new(directory.clone()), &Secret::new(PUBLISHED)).unwrap();
    let mut seed = 1;
    for _ in 0..CHUNKS.div_ceil(IN_A_PACK * PACKS_IN_A_FILE) {
        let packs = (0..PACKS_IN_A_FILE).map(|_| hollow(&directory, &mut seed));
        repository.save_index(packs.collect()).unwrap();
    }
    let chunks = repository.chunks().unwrap() as u64;
    drop(repository);
    let brokers = Brokers::new(work, megabytes, Batches::Usual);
    let empty = Tool::new(AGENTS, work).backup(&brokers, 1);
    let full = tool.backup(&brokers, 1);
    let (peak, most) = (full.memory.centre, 128 + ((64 * chunks) >> 20));
    judge("MiB with the large index", peak as f64, ..=most as f64);
    println!(
        "\nA large repository has a large index. With the index for 10 TB on the brokers ({chunks} chunks), a backup of {megabytes} MB a broker\n\
         takes {full}, beside {empty} in an empty repository. kbo and its store's process then need {peak} MiB."
    );
}
