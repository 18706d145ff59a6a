//! Finds a set in a folder, in the layouts of several ACME clients. This is the only module of the crate that reads
//! files.

mod files;
mod layouts;
mod pattern;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use files::{FolderContents, below, failed, read, why};
pub use layouts::without_number;
use layouts::{Candidate, bare, sets};
use pattern::Pattern;
use zeroize::Zeroizing;

use crate::certificate::{Parsed, read_all};
use crate::set::{Note, Options, SetError, WildcardSet};

/// Where to find the files of a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// Pattern for file names, with `{domain}` and `{part}`. The parts are ca, cer, chain, crt, fullchain, issuer.crt,
    /// key and pem, and all.pem, ca.pem, cert.pem, chain.pem, crt.pem, fullchain.pem and key.pem.
    pub names: String,
    /// The domain of the set. Required if the folder has sets of several domains.
    pub domain: Option<String>,
    /// Explicit files, in the folder or elsewhere. If there are any, the folder is not searched.
    pub files: Vec<PathBuf>,
}

/// The default of [`Layout::names`].
pub const DEFAULT_NAMES: &str = "wildcard.{domain}-ACME.{part}";

impl Default for Layout {
    fn default() -> Self {
        Self {
            names: DEFAULT_NAMES.to_owned(),
            domain: None,
            files: vec![],
        }
    }
}

/// Why the folder does not provide one set.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// A path cannot be read.
    #[error("{}", .path.display())]
    Read {
        /// The folder, a folder in it, or an explicitly named file.
        path: PathBuf,
        /// What the operating system reported.
        #[source]
        source: io::Error,
    },
    /// The folder has no set.
    #[error(
        "{} contains no certificate set: neither {names}, nor files of certbot, acme.sh, lego, Caddy, Posh-ACME or win-acme{}",
        .folder.display(),
        .unread.iter().map(|one| format!("; {one}")).collect::<String>()
    )]
    Nothing {
        /// The folder that was searched.
        folder: PathBuf,
        /// The pattern for file names.
        names: String,
        /// What could not be read, and why.
        unread: Vec<String>,
    },
    /// The folder has sets of several domains.
    #[error("{} contains sets of several domains: {}; name the one to use", .folder.display(), .domains.join(", "))]
    Several {
        /// The folder that was searched.
        folder: PathBuf,
        /// The domains that have a set there, sorted.
        domains: Vec<String>,
    },
    /// The folder has sets, but not of this domain.
    #[error("{} contains no set of {domain}, only of {}", .folder.display(), .domains.join(", "))]
    Other {
        /// The folder that was searched.
        folder: PathBuf,
        /// The requested domain.
        domain: String,
        /// The domains that do have a set there.
        domains: Vec<String>,
    },
    /// The pattern for file names is invalid.
    #[error(
        "invalid pattern for file names {0}: it must contain {{part}} once, {{domain}} at most once, and no parent folder"
    )]
    Pattern(String),
}

/// File names with their contents.
type Contents = Vec<(String, Zeroizing<Vec<u8>>)>;

impl WildcardSet {
    /// Reads the set of a domain from a folder. It uses the files that the layout names explicitly, else those that match
    /// its pattern, else those of known ACME clients. If no file names match the domain, the certificates decide.
    ///
    /// # Errors
    /// Fails if there is no set, if there are several and no domain is given, or as [`WildcardSet::from_files`] does.
    pub fn load(folder: &Path, layout: &Layout, options: &Options) -> Result<Self, SetError> {
        if !layout.files.is_empty() {
            return named(folder, &layout.files, options);
        }
        let pattern = Pattern::new(&layout.names)?;
        let found = below(folder)?;
        let own = folder.file_name().map(|name| name.to_string_lossy().into_owned());
        let own = own.unwrap_or_default();
        let own = layout.domain.as_deref().unwrap_or(bare(&own));
        let layouts = sets(&found.files, &pattern, own);
        let chosen = match &layout.domain {
            None => the_only(folder, layouts)?,
            Some(domain) => of_domain(folder, layouts, domain, options)?,
        };
        let Some((domain, candidates)) = chosen else {
            return Err(SetError::Folder(FolderError::Nothing {
                folder: folder.to_owned(),
                names: layout.names.clone(),
                unread: found.unread,
            }));
        };
        best(folder, &found, &candidates, &domain, options)
    }
}

type Chosen = Option<(String, Vec<Candidate>)>;

/// The sets of the folder's only domain, from the first layout that finds any.
fn the_only(folder: &Path, layouts: Vec<Vec<Candidate>>) -> Result<Chosen, FolderError> {
    let Some(sets) = layouts.into_iter().find(|sets| !sets.is_empty()) else {
        return Ok(None);
    };
    let domains: BTreeSet<String> = sets.iter().map(|set| set.domain().to_owned()).collect();
    if domains.len() > 1 {
        return Err(FolderError::Several {
            folder: folder.to_owned(),
            domains: domains.into_iter().collect(),
        });
    }
    Ok(domains.into_iter().next().map(|domain| (domain, sets)))
}

/// The sets named after a domain, or else those whose certificate is valid for it.
fn of_domain(
    folder: &Path,
    layouts: Vec<Vec<Candidate>>,
    domain: &str,
    options: &Options,
) -> Result<Chosen, FolderError> {
    let sets: Vec<Candidate> = layouts.into_iter().flatten().collect();
    if sets.is_empty() {
        return Ok(None);
    }
    let called: Vec<Candidate> = sets.iter().filter(|set| set.fit(domain).is_some()).cloned().collect();
    // A name with certbot's number means exactly that certificate.
    let exact = called.iter().find(|set| set.name == domain && set.domain() != domain);
    if let Some(exact) = exact {
        return Ok(Some((domain.to_owned(), vec![exact.clone()])));
    }
    if !called.is_empty() {
        return Ok(Some((domain.to_owned(), called)));
    }
    let is_for = |set: &&Candidate| {
        let loaded = WildcardSet::from_files(contents(folder, &set.files).0, options);
        loaded.is_ok_and(|loaded| is_of(loaded.leaf(), domain))
    };
    let fitting: Vec<Candidate> = sets.iter().filter(is_for).cloned().collect();
    let names = |sets: &[Candidate]| -> Vec<String> {
        let names: BTreeSet<String> = sets.iter().map(|set| set.name.clone()).collect();
        names.into_iter().collect()
    };
    if fitting.is_empty() {
        return Err(FolderError::Other {
            folder: folder.to_owned(),
            domain: domain.to_owned(),
            domains: names(&sets),
        });
    }
    Ok(Some((domain.to_owned(), fitting)))
}

/// Whether a certificate is valid for a domain itself or for all names directly below it.
fn is_of(leaf: &Parsed, domain: &str) -> bool {
    let names = leaf.facts().host_names();
    names.iter().any(|name| bare(name).eq_ignore_ascii_case(bare(domain)))
}

/// Chooses the best of several sets of a domain. Preferred are, in this order: not from a staging server, valid and with
/// its key, valid for all names below the domain, named exactly after it, newest. Certbot creates `example.org-0001` if
/// the names change, and often only that one is renewed.
fn best(
    folder: &Path,
    found: &FolderContents,
    candidates: &[Candidate],
    domain: &str,
    options: &Options,
) -> Result<WildcardSet, SetError> {
    let wildcard = format!("*.{}", bare(without_number(domain)));
    let mut loaded = vec![];
    for candidate in candidates {
        let set = complete(folder, found, candidate, options);
        let leaf = set.as_ref().ok().map(WildcardSet::leaf);
        let is_usable = set.as_ref().is_ok_and(|set| {
            set.leaf().is_valid_at(options.now) && set.key().is_some_and(|key| key.public() == set.leaf().public_key())
        });
        let names = leaf.map(|leaf| leaf.facts().dns_names.as_slice()).unwrap_or_default();
        let rank = (
            candidate.is_staging() || set.as_ref().is_ok_and(WildcardSet::is_staging),
            !is_usable,
            !names.iter().any(|name| name.eq_ignore_ascii_case(&wildcard)),
            candidate.fit(domain).unwrap_or(u8::MAX),
            Reverse(leaf.map(|leaf| leaf.facts().not_before)),
        );
        loaded.push((rank, candidate, set));
    }
    loaded.sort_by_key(|(rank, ..)| *rank);
    let others: Vec<String> = loaded[1..].iter().map(|(_, other, _)| other.place()).collect();
    let others = others.join(", ");
    let (_, taken, set) = loaded.swap_remove(0);
    let mut set = set?;
    if !others.is_empty() {
        set.note(Note {
            file: taken.place(),
            text: format!("is used; other sets of this domain: {others}"),
        });
    }
    if taken.is_free && taken.name == domain {
        set.is_called_by_a_person();
    }
    if taken.is_staging() {
        set.lies_with_staging();
    }
    Ok(set)
}

/// Reads a set. If its own files lack the issuer, another file beside them may have it: signatures are more reliable than
/// file names.
fn complete(folder: &Path, found: &FolderContents, of: &Candidate, options: &Options) -> Result<WildcardSet, SetError> {
    let (files, notes) = contents(folder, &of.files);
    let mut set = from_files(&files, notes.clone(), options)?;
    if set.root().is_some() || set.served().len() > 1 {
        return Ok(set);
    }
    let folders: BTreeSet<_> = of.files.iter().map(|path| path.parent()).collect();
    let beside = found.files.iter();
    let beside = beside.filter(|path| folders.contains(&path.parent()) && !of.files.contains(*path));
    for path in beside.take(100) {
        let Ok(Some(bytes)) = read(&folder.join(path)) else {
            continue;
        };
        let authorities = read_all(&bytes).unwrap_or_default().into_iter();
        let authorities = authorities.filter(|one| Parsed::from_der(&one.0).is_ok_and(|one| one.facts().is_ca));
        let name = path.display().to_string();
        let more = authorities.map(|one| (name.clone(), Zeroizing::new(one.0)));
        let with: Contents = files.iter().cloned().chain(more).collect();
        let with = from_files(&with, notes.clone(), options)?;
        if with.served().len() > 1 || with.root().is_some() {
            set = with;
            set.note(Note {
                file: name,
                text: "was read too, since it contains the certificate's issuer".to_owned(),
            });
            break;
        }
    }
    Ok(set)
}

/// Reads explicitly named files. All of them must exist.
fn named(folder: &Path, paths: &[PathBuf], options: &Options) -> Result<WildcardSet, SetError> {
    let mut files = vec![];
    for path in paths {
        let full = folder.join(path);
        let bytes = read(&full).map_err(|error| failed(full, error))?;
        let file = path.display().to_string();
        files.push((file.clone(), bytes.ok_or(SetError::TooLarge { file })?));
    }
    WildcardSet::from_files(files, options)
}

fn from_files(files: &Contents, notes: Vec<Note>, options: &Options) -> Result<WildcardSet, SetError> {
    let files = files.iter().map(|(name, bytes)| (name.clone(), bytes.as_slice()));
    match WildcardSet::from_files(files, options) {
        Ok(mut set) => {
            notes.into_iter().for_each(|note| set.note(note));
            Ok(set)
        }
        Err(SetError::NoCertificate {
            files,
            notes: mut others,
        }) => {
            others.extend(notes);
            Err(SetError::NoCertificate { files, notes: others })
        }
        Err(other) => Err(other),
    }
}

/// Reads the files and notes those that cannot be read. The others may be enough; if not, the notes explain why. A file
/// that is too large remains an error.
fn contents(folder: &Path, paths: &BTreeSet<PathBuf>) -> (Contents, Vec<Note>) {
    let mut files = vec![];
    let mut notes = vec![];
    for path in paths {
        let full = folder.join(path);
        let file = path.display().to_string();
        match read(&full) {
            Ok(Some(bytes)) => files.push((file, bytes)),
            Ok(None) => files.push((file, Zeroizing::new(vec![0; crate::set::MOST_BYTES + 1]))),
            Err(error) => notes.push(Note {
                file,
                text: why(&full, &error),
            }),
        }
    }
    (files, notes)
}
