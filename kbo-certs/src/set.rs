//! A set: a private key, its certificate and the chain, read from any files that contain them.

mod notes;

use std::cmp::Reverse;

use jiff::Timestamp;
use kbo_core::secret::Secret;
use kbo_core::text::counted;
use notes::{listed, noted};
use serde::Serialize;

use crate::certificate::{self, Parsed};
use crate::chain::{self, Chain};
use crate::key::{Key, KeyError};
use crate::pem;
use crate::store::Certificate;

/// Maximum size of a file in a set.
pub const MOST_BYTES: usize = 1 << 20;
/// Maximum number of different certificates in a set. Each is compared with all others.
const MOST_CERTIFICATES: usize = 64;
const MOST_KEYS: usize = 16;
const MOST_NOTES: usize = 100;

/// Options for reading a set.
#[derive(Debug, Clone)]
pub struct Options {
    /// Passphrase of an encrypted private key.
    pub passphrase: Option<Secret>,
    /// Additional authorities. They complete the chain, and are trusted besides its own root.
    pub roots: Vec<Certificate>,
    /// If several leaves match, one that is valid at this time is preferred.
    pub now: Timestamp,
}

/// A key, a leaf certificate and a chain, as far as the files have them. [`crate::check()`] reports what is missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WildcardSet {
    key: Option<Key>,
    chain: Chain,
    roots: Vec<Parsed>,
    notes: Vec<Note>,
    has_free_name: bool,
    /// Whether it was found in an ACME client's folder for staging servers.
    is_of_staging: bool,
}

/// Something in the files that was not used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Note {
    /// The file that contains it.
    pub file: String,
    /// What was noticed, as a text for the operator.
    pub text: String,
}

/// Why no set could be read.
#[derive(Debug, thiserror::Error)]
pub enum SetError {
    /// The files contain no certificate.
    #[error("there is no certificate in {}{}", listed(.files), noted(.notes))]
    NoCertificate {
        /// The files that were read.
        files: Vec<String>,
        /// What was found in them.
        notes: Vec<Note>,
    },
    /// The files contain only certificates of authorities.
    #[error("there is no leaf certificate in {}, only authorities: {}{}", listed(.files), .subjects.join(", "), noted(.notes))]
    NoLeaf {
        /// The files that were read.
        files: Vec<String>,
        /// The subjects of the certificates found.
        subjects: Vec<String>,
        /// What else was found in them.
        notes: Vec<Note>,
    },
    /// None of the private keys in the files can be used.
    #[error("{file}")]
    Key {
        /// The file with the key.
        file: String,
        /// Why the key cannot be read.
        #[source]
        source: KeyError,
    },
    /// Several private keys have a matching certificate.
    #[error("several private keys have a matching certificate: {}; keep only one pair in the folder", listed(.files))]
    Ambiguous {
        /// The files with the keys and their certificates.
        files: Vec<String>,
    },
    /// A file is too large to belong to a set.
    #[error("{file} is larger than 1 MiB, which is too large for a certificate or key file")]
    TooLarge {
        /// The name of the file.
        file: String,
    },
    /// The files contain more certificates or keys than a set can have.
    #[error("the files contain more than {most} {what}: they do not belong to a single set")]
    TooMany {
        /// `certificates` or `private keys`.
        what: &'static str,
        /// How many of them a set may have.
        most: usize,
    },
    /// A certificate in [`Options::roots`] cannot be read.
    #[error("cannot read an additional authority")]
    Root(#[source] crate::certificate::NoCertificate),
    /// The folder does not provide the files of one set.
    #[error(transparent)]
    Folder(#[from] crate::folder::FolderError),
}

/// Something found in the files, with the names of those that contain it.
struct Seen<T> {
    what: T,
    files: Vec<String>,
}

#[derive(Default)]
struct Pool {
    keys: Vec<Seen<Key>>,
    failed: Vec<(String, KeyError)>,
    certificates: Vec<Seen<Parsed>>,
    files: Vec<String>,
    notes: Vec<Note>,
}

impl WildcardSet {
    /// Builds a set from the contents of files. The names are only used in messages; the contents decide.
    ///
    /// # Errors
    /// Fails if there is no certificate, if no key is usable, or if there is more than one pair of key and certificate.
    pub fn from_files<N: Into<String>, B: AsRef<[u8]>>(
        files: impl IntoIterator<Item = (N, B)>,
        options: &Options,
    ) -> Result<Self, SetError> {
        let mut pool = Pool::default();
        for (name, bytes) in files {
            pool.read(name.into(), bytes.as_ref(), options)?;
        }
        pool.choose(options)
    }

    /// The private key, if there is one.
    pub fn key(&self) -> Option<&Key> {
        self.key.as_ref()
    }

    /// The server's own certificate: the first of [`Self::served`].
    pub fn leaf(&self) -> &Parsed {
        &self.chain.served[0]
    }

    /// What a server sends: the leaf, then each issuer, without the root.
    pub fn served(&self) -> &[Parsed] {
        &self.chain.served
    }

    /// The root, if the files have it.
    pub fn root(&self) -> Option<&Parsed> {
        self.chain.root.as_ref()
    }

    /// What a truststore trusts: the root, or else the topmost certificate, plus the additional authorities. For Java,
    /// any trusted certificate ends a chain, whether it is a root or not. Empty if there is only a leaf.
    pub fn anchors(&self) -> Vec<&Parsed> {
        let top = self
            .root()
            .or_else(|| self.chain.served.get(1..).and_then(<[Parsed]>::last));
        let mut anchors: Vec<&Parsed> = top.into_iter().collect();
        for root in &self.roots {
            if !anchors.contains(&root) {
                anchors.push(root);
            }
        }
        anchors
    }

    /// What was found in the files but not used.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// Whether it was found by a name that somebody chose (`certbot --cert-name`), which need not be a domain.
    pub fn has_free_name(&self) -> bool {
        self.has_free_name
    }

    pub(crate) fn is_called_by_a_person(&mut self) {
        self.has_free_name = true;
    }

    /// Whether it was issued for testing, judging by its folder or by the names of Let's Encrypt's staging authorities.
    pub fn is_staging(&self) -> bool {
        let is_by_name = |one: &Parsed| {
            ["(STAGING)", "Fake LE "]
                .iter()
                .any(|mark| one.facts().issuer.contains(mark))
        };
        self.is_of_staging || self.served().iter().any(is_by_name)
    }

    pub(crate) fn lies_with_staging(&mut self) {
        self.is_of_staging = true;
    }

    /// An authority at the top of the chain that is not needed: a trusted one above the certificate's issuer, such as a
    /// cross-signed root. When it expires, the chain ends below it.
    pub(crate) fn spare(&self) -> Option<&Parsed> {
        let is_spare = self.root().is_none() && self.served().len() > 2;
        self.served().last().filter(|_| is_spare)
    }

    /// Adds a note, for example about a file that could not be read.
    pub(crate) fn note(&mut self, note: Note) {
        self.notes.push(note);
    }
}

impl Pool {
    fn read(&mut self, name: String, bytes: &[u8], options: &Options) -> Result<(), SetError> {
        if bytes.len() > MOST_BYTES {
            return Err(SetError::TooLarge { file: name });
        }
        self.files.push(name.clone());
        let found = pem::blocks(bytes);
        for broken in &found.broken {
            self.note(
                &name,
                format!(
                    "line {}: cannot read the block {}: {}",
                    broken.line, broken.label, broken.why
                ),
            );
        }
        if found.whole.is_empty() && found.broken.is_empty() {
            return self.read_der(
                &name,
                bytes,
                options,
                "contains neither PEM nor a DER certificate or private key",
            );
        }
        for block in &found.whole {
            let at = format!("line {}: ", block.line);
            match certificate::of_block(block) {
                Some(Ok(joined)) => {
                    for one in joined.certificates {
                        self.certificate(&name, one)?;
                    }
                    if joined.behind > 0 {
                        let behind = counted(joined.behind, "unreadable byte");
                        let text = format!("{at}the certificate is followed by {behind}");
                        self.note(&name, text);
                    }
                }
                Some(Err(error)) => self.note(&name, format!("{at}{error}")),
                None => {
                    if let Some(key) = Key::from_pem(block, options.passphrase.as_ref()) {
                        self.key(&name, key)?;
                    } else if block.label != "EC PARAMETERS" {
                        self.note(
                            &name,
                            format!(
                                "{at}the block {} is neither a certificate nor a private key",
                                block.label
                            ),
                        );
                    }
                }
            }
        }
        for part in pem::der_outside(bytes) {
            self.read_der(
                &name,
                part,
                options,
                "contains DER data that are neither a certificate nor a private key",
            )?;
        }
        Ok(())
    }

    /// Reads concatenated DER certificates and keys. If there are none, the note is `otherwise`.
    fn read_der(&mut self, name: &str, bytes: &[u8], options: &Options, otherwise: &str) -> Result<(), SetError> {
        let mut rest = bytes;
        while let Some((one, behind)) = certificate::first_of(rest) {
            if let Ok(certificates) = certificate::of_der(one) {
                for one in certificates {
                    self.certificate(name, one)?;
                }
            } else if let Some(key) = Key::from_der(one, options.passphrase.as_ref()) {
                self.key(name, key)?;
            } else {
                break;
            }
            rest = behind;
        }
        let has_any = rest.len() < bytes.len();
        match rest.trim_ascii() {
            [] if has_any => {}
            rest if has_any => self.note(name, format!("ends with {}", counted(rest.len(), "unreadable byte"))),
            _ => self.note(name, otherwise.to_owned()),
        }
        Ok(())
    }

    fn certificate(&mut self, file: &str, parsed: Parsed) -> Result<(), SetError> {
        let known = self.certificates.iter().position(|seen| seen.what == parsed);
        see(&mut self.certificates, known, file, parsed);
        limit(self.certificates.len(), MOST_CERTIFICATES, "certificates")
    }

    fn key(&mut self, file: &str, key: Result<Key, KeyError>) -> Result<(), SetError> {
        match key {
            Ok(key) => {
                let known = self.keys.iter().position(|seen| seen.what.public() == key.public());
                see(&mut self.keys, known, file, key);
            }
            Err(error) => self.failed.push((file.to_owned(), error)),
        }
        limit(self.keys.len() + self.failed.len(), MOST_KEYS, "private keys")
    }

    fn note(&mut self, file: &str, text: String) {
        if self.notes.len() < MOST_NOTES {
            self.notes.push(Note {
                file: file.to_owned(),
                text,
            });
        }
    }

    fn choose(mut self, options: &Options) -> Result<WildcardSet, SetError> {
        let roots: Vec<Parsed> = options
            .roots
            .iter()
            .map(|root| Parsed::from_der(&root.0).map_err(SetError::Root))
            .collect::<Result<_, _>>()?;
        if self.certificates.is_empty() {
            return Err(SetError::NoCertificate {
                files: self.files,
                notes: self.notes,
            });
        }
        if self.keys.is_empty() && !self.failed.is_empty() {
            let (file, source) = self.failed.remove(0);
            return Err(SetError::Key { file, source });
        }
        for (file, error) in std::mem::take(&mut self.failed) {
            self.note(&file, format!("a private key was ignored: {error}"));
        }
        let key = self.pair()?;
        let leaf = self.leaf(key, options.now);
        let leaf = self.certificates[leaf].what.clone();
        let fits = key.is_some_and(|at| self.keys[at].what.public() == leaf.public_key());
        // The leaf sorts before any authority, so all certificates are authorities.
        if leaf.facts().is_ca && !fits {
            let subjects = self.certificates.iter().map(|seen| seen.what.facts().subject.clone());
            return Err(SetError::NoLeaf {
                subjects: subjects.collect(),
                files: self.files,
                notes: self.notes,
            });
        }
        let mut others: Vec<Parsed> = self.certificates.iter().map(|seen| seen.what.clone()).collect();
        others.extend(roots.iter().cloned());
        let chain = chain::order(&leaf, &others, options.now);
        self.note_older(&leaf, &chain, options.now);
        self.note_aside(&leaf, &chain, &roots, options.now);
        let key = key.map(|at| self.keys.swap_remove(at).what.named_as(&leaf));
        Ok(WildcardSet {
            key,
            chain,
            roots,
            notes: self.notes,
            has_free_name: false,
            is_of_staging: false,
        })
    }

    /// The key whose certificate is in the files. If there is none, the only key.
    fn pair(&mut self) -> Result<Option<usize>, SetError> {
        let fits = |leaves: bool| -> Vec<usize> {
            (0..self.keys.len())
                .filter(|at| {
                    let public = self.keys[*at].what.public();
                    let of =
                        |seen: &Seen<Parsed>| seen.what.public_key() == public && seen.what.facts().is_ca != leaves;
                    self.certificates.iter().any(of)
                })
                .collect()
        };
        // An authority's own key may be among the files.
        let mut found = fits(true);
        if found.is_empty() {
            found = fits(false);
        }
        match *found {
            [] => Ok((self.keys.len() == 1).then_some(0)),
            [at] => {
                let others: Vec<String> = (0..self.keys.len())
                    .filter(|other| *other != at)
                    .flat_map(|other| self.keys[other].files.clone())
                    .collect();
                for file in others {
                    self.note(
                        &file,
                        "contains a private key that does not belong to the certificate".to_owned(),
                    );
                }
                Ok(Some(at))
            }
            _ => {
                let mut files: Vec<String> = vec![];
                for at in found {
                    let key = &self.keys[at];
                    let with = self
                        .certificates
                        .iter()
                        .filter(|seen| seen.what.public_key() == key.what.public());
                    files.extend(key.files.iter().chain(with.flat_map(|seen| &seen.files)).cloned());
                }
                files.sort();
                files.dedup();
                Err(SetError::Ambiguous { files })
            }
        }
    }

    /// The leaf: the newest valid certificate of the key, or else of all that are not authorities.
    fn leaf(&self, key: Option<usize>, now: Timestamp) -> usize {
        let public = key.map(|at| self.keys[at].what.public());
        let rank = |at: &usize| {
            let one = &self.certificates[*at].what;
            let fits = public.is_some_and(|public| one.public_key() == public);
            let facts = one.facts();
            // The last element only makes the result independent of the file order.
            (
                !fits,
                facts.is_ca,
                !one.is_valid_at(now),
                Reverse(facts.not_before),
                Reverse(facts.not_after),
                &one.certificate().0,
            )
        };
        (0..self.certificates.len())
            .min_by(|a, b| rank(a).cmp(&rank(b)))
            .unwrap_or(0)
    }
}

fn see<T>(all: &mut Vec<Seen<T>>, known: Option<usize>, file: &str, what: T) {
    match known {
        Some(at) if all[at].files.iter().any(|known| known == file) => {}
        Some(at) => all[at].files.push(file.to_owned()),
        None => all.push(Seen {
            what,
            files: vec![file.to_owned()],
        }),
    }
}

fn limit(count: usize, most: usize, what: &'static str) -> Result<(), SetError> {
    if count > most {
        Err(SetError::TooMany { what, most })
    } else {
        Ok(())
    }
}
