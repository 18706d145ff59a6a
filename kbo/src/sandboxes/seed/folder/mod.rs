//! A seed as a folder of text: `seed.toml`, a file of lines for each topic, and `schemas/`.
//!
//! No reader knows folders. Each is packed into a capture without a name, which has the same bytes as long as the folder has the same
//! content, and so finds its template again.
//!
//! | Module | Holds |
//! |---|---|
//! | `layout` | which file means what |
//! | `description` | what `seed.toml` says, and where |
//! | `lines` | the records in a topic's file |
//! | `packing` | from a folder to a capture |
//! | `writing`, `staging` | from any backup to a folder; how that takes the place of an earlier one |

mod description;
mod layout;
mod lines;
mod packing;
mod staging;
#[cfg(test)]
mod tests;
mod writing;

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::{Scope, ScopedJoinHandle};

use description::Description;
use kbo_core::text::one_line;
use kbo_disk::regular;
use kbo_schemas::{MOST_BYTES, SchemaFile, Schemas};
pub(super) use layout::own_files;
use layout::topic_of;
pub(super) use staging::check;
pub use writing::Unpacked;

use crate::Error;
use crate::error::OrUsage;

const DESCRIPTION: &str = "seed.toml";
const LINES: &str = "jsonl";
const SCHEMAS: &str = "schemas";
/// The bytes of a line, and of a file that is read at once.
const LONGEST: u64 = 256 << 20;
/// Data are nested as deeply as their decoder allows, and each level is a few calls.
const STACK: usize = 64 << 20;

/// Whether a path to write means a folder.
pub fn is_folder_name(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b"/")
}

/// A folder of which all but the lines are read.
pub(super) struct Folder {
    path: PathBuf,
    files: Vec<String>,
    description: Description,
    schemas: Schemas,
}

impl Folder {
    fn open(path: &Path) -> Result<Self, Error> {
        let (files, text) = (own_files(path)?, |name: &str| {
            let file = path.join(name);
            regular::read_given(&file, LONGEST).or_usage(|| format!("cannot read {}", file.display()))
        });
        if files.is_empty() {
            return Err(Error::usage(format!("{} is no seed: it has neither a {DESCRIPTION} nor a file such as orders.{LINES}", path.display()))
                .hint("put each topic's records into TOPIC.jsonl, one on each line, such as {\"key\":\"c1\",\"value\":{\"id\":1}}"));
        }
        layout::refuse_foreign_links(path, &files)?;
        let toml = files.iter().find(|name| *name == DESCRIPTION).map(|name| text(name));
        let mut description = Description::parse(path.join(DESCRIPTION), toml.transpose()?.unwrap_or_default())?;
        let (mut schema_files, mut bytes) = (vec![], 0);
        for file in &files {
            let Some((_, name)) = file.split_once('/') else {
                continue;
            };
            let (text, entry) = (text(file)?, description.schemas.remove(name).unwrap_or_default());
            bytes += text.len();
            if bytes > MOST_BYTES {
                return Err(Error::usage(format!(
                    "{} has more than 256 MiB of schemas",
                    path.display()
                )));
            }
            schema_files.push(SchemaFile {
                name: name.to_owned(),
                text,
                entry,
            });
        }
        if let Some(name) = description.schemas.keys().next() {
            return Err(description.mistake(
                &format!("schemas.{name}"),
                format!("there is no such file in {SCHEMAS}/"),
            ));
        }
        let schemas = Schemas::from_files(&schema_files, &description.registry);
        let schemas = schemas.map_err(|(name, why)| mistake(&path.join(SCHEMAS).join(name), None, why))?;
        let folder = Self {
            path: path.to_owned(),
            files,
            description,
            schemas,
        };
        folder.refuse_misnamed(&schema_files).map(|()| folder)
    }
}

fn mistake(file: &Path, line: Option<u64>, why: impl Display) -> Error {
    let line = line.map(|number| format!(":{number}")).unwrap_or_default();
    Error::usage(one_line(&format!("{}{line}: {why}", file.display())))
}

/// Keeps other kbos from reading or writing the folder meanwhile, where its filesystem has locks.
fn locked(folder: &Path, lock: fn(&File) -> io::Result<()>) -> Option<File> {
    File::open(folder).ok().filter(|folder| lock(folder).is_ok())
}

fn on_a_deep_stack<T: Send>(work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    std::thread::scope(|scope| joined(spawned(scope, work)?))
}

fn spawned<'s, T: Send + 's>(
    scope: &'s Scope<'s, '_>,
    work: impl FnOnce() -> T + Send + 's,
) -> Result<ScopedJoinHandle<'s, T>, Error> {
    let thread = std::thread::Builder::new().stack_size(STACK).spawn_scoped(scope, work);
    thread.or_usage(|| "cannot start a thread".to_owned())
}

fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
