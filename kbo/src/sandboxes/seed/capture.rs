//! Captures a running cluster as an ordinary client.

use std::collections::BTreeSet;
use std::fs::File;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kbo_archive::store::OpenBackup;
use kbo_archive::store::capture::CaptureFile;
use kbo_core::ids::BackupId;
use kbo_core::manifest::CapturedSource;
use kbo_core::ports::endpoints::{ClientEndpoint, ClientEndpoints};
use kbo_core::ports::store::StoreError;
use kbo_core::restore::served::TopicEnds;
use kbo_core::text::{counted, human, some_of};
use kbo_kafka::client::credentials::ClientFile;
use kbo_kafka::remote::ClusterReader;
use kbo_sandbox::branch::Settled;
use serde::Serialize;

use super::folder::{self, is_folder_name};
use super::reading::{Halt, Reading};
use super::schemas::SchemaSource;
use super::selection::{Selection, await_topics};
use super::{Kind, Seed};
use crate::access::brokers::{client_file, enter_by_file, enter_by_node};
use crate::records::replay::{blocking, of_kafka};
use crate::sandboxes::drill::DrillEvent;
use crate::setup::discovery::{Choice, other_brokers};
use crate::{Cancel, Cluster, Error, Outcome};

/// How often a capture begins, if the cluster keeps deleting what the file has already.
const ATTEMPTS: usize = 3;
const NO_TOPIC: &str = "Kafka shows no topic: it has none, or the principal may describe none";

/// The request for a capture. It changes nothing in its source, and needs only READ, DESCRIBE and `DESCRIBE_CONFIGS`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Capture {
    /// `HOST:PORT` of some brokers. Without any, those in `command_config` are used.
    pub bootstrap: Vec<String>,
    /// Client properties with TLS and SASL, as Kafka's own tools or kcat take them.
    pub command_config: Option<PathBuf>,
    /// A shell command that prints a token for OAUTHBEARER. It runs again before the token expires.
    pub token_command: Option<String>,
    /// Names, or regular expressions for whole names. Without any, all topics are taken but those of Kafka and its vendor.
    pub topics: Vec<String>,
    /// The same for topics that are left out.
    pub excluded: Vec<String>,
    /// Each partition begins with its first record from this time on, unless it may be compacted.
    pub since: Option<Timestamp>,
    /// Each partition has only so many last offsets, unless it may be compacted.
    pub last: Option<u64>,
    /// The most bytes that are read in a second.
    pub rate: Option<NonZeroU64>,
    /// Whether an existing seed is replaced, once the new one is whole.
    pub force: bool,
    /// Whether it takes the configuration topic of Kafka Connect, which has the connectors' passwords.
    pub connect_configs: bool,
    /// The address of the cluster's Schema Registry, in place of `schema.registry.url` in `command_config`, which also has its login.
    pub schema_registry: Option<String>,
    /// Whether no registry is asked, even if `command_config` names one.
    pub no_schemas: bool,
    /// Interrupts it.
    pub cancel: Cancel,
    /// What no client can read of the source, if that is a branch.
    pub(crate) branch: Option<Settled>,
    /// The partitions of these topics begin at these offsets.
    pub(crate) begin_after: TopicEnds,
    /// The file may be a pipe, so it is read once.
    file: Option<ClientFile>,
    /// The listener of a cluster that kbo has found.
    found: Option<ClientEndpoint>,
}

/// A capture that is written.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Captured {
    /// The time at which it began.
    pub id: BackupId,
    /// Its path, as it was given.
    pub file: PathBuf,
    /// The size of the file, or of those in the folder.
    pub bytes: u64,
    /// The names of its topics.
    pub topics: Vec<String>,
    /// The groups that have offsets in those.
    pub groups: Vec<String>,
    /// The number of schemas that it has from a registry. The topic `_schemas` may have more.
    pub schemas: usize,
    /// For a folder, the number of records of which the key or the value is in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undecoded: Option<u64>,
    /// Whether it is known to have only records that a person or a script has made.
    pub is_made_up: bool,
    /// The topics that are left out because they were deleted meanwhile.
    pub vanished: Vec<String>,
    /// What was told as [`DrillEvent::Warning`].
    pub warnings: Vec<String>,
}

impl Capture {
    /// All that the cluster with these brokers has, without TLS and SASL.
    pub fn of(bootstrap: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            bootstrap: bootstrap.into_iter().map(Into::into).collect(),
            command_config: None,
            token_command: None,
            topics: vec![],
            excluded: vec![],
            since: None,
            last: None,
            rate: None,
            force: false,
            connect_configs: false,
            cancel: Cancel::default(),
            schema_registry: None,
            no_schemas: false,
            branch: None,
            begin_after: TopicEnds::new(),
            file: None,
            found: None,
        }
    }

    /// Writes the file, which holds real records, also those of aborted transactions. If the name ends in `/`, it writes a folder with
    /// the committed ones. `watch` is told the size first, and then the progress.
    ///
    /// # Errors
    /// Fails if the file exists, if a named topic cannot be read, or if a partition has no leader for two minutes. No file is changed then.
    pub async fn run(
        mut self,
        file: impl Into<PathBuf>,
        watch: impl Fn(DrillEvent<'_>) + Send + 'static,
    ) -> Result<Captured, Error> {
        let file = file.into();
        blocking(move || {
            self.file = Some(self.client_file()?);
            if is_folder_name(&file) {
                self.write_folder(&file, &watch)
            } else {
                Ok(self.write(&file, &|| create(&file, self.force), &watch)?.0)
            }
        })
        .await
    }

    fn write_folder(&self, path: &Path, watch: &dyn Fn(DrillEvent<'_>)) -> Result<Captured, Error> {
        folder::check(path, self.force)?;
        // The temporary folder may be in memory.
        let disk = path.ancestors().find(|above| above.is_dir()).unwrap_or(Path::new("."));
        let (captured, file) = self.write(path, &|| Ok(CaptureFile::unnamed(disk)?), watch)?;
        watch(DrillEvent::Step {
            title: "writing the folder",
            bytes: 0,
        });
        let seed = Seed::of(OpenBackup::of_open(file, path)?, Kind::Folder(path.to_owned()));
        let unpacked = seed.look()?.write_folder(path, self.force, &[], &self.cancel)?;
        unpacked
            .warnings
            .iter()
            .for_each(|text| watch(DrillEvent::Warning(text)));
        Ok(Captured {
            bytes: unpacked.bytes,
            schemas: unpacked.schemas,
            undecoded: Some(unpacked.undecoded),
            warnings: [captured.warnings, unpacked.warnings].concat(),
            ..captured
        })
    }

    /// Captures a branch into a file without a name. Also returns the warnings. This blocks.
    pub(super) fn unnamed(&self, branch: &str) -> Result<(OpenBackup, Vec<String>), Error> {
        let (captured, file) = self.write(
            Path::new(branch),
            &|| Ok(CaptureFile::unnamed(&std::env::temp_dir())?),
            &|_| {},
        )?;
        let warnings = captured.warnings.into_iter().filter(|text| text != NO_TOPIC);
        Ok((OpenBackup::of_open(file, &captured.file)?, warnings.collect()))
    }

    /// Checks that the file could be written, and that the brokers answer if any are named yet. This blocks.
    ///
    /// # Errors
    /// Fails if it exists, or if its folder takes no files, or as [`Self::run`] does.
    #[doc(hidden)]
    pub fn check(&self, file: &Path) -> Result<(), Error> {
        if is_folder_name(file) {
            folder::check(file, self.force)?;
        } else {
            create(file, self.force)?;
        }
        if self.bootstrap.is_empty() {
            Ok(())
        } else {
            self.connect().map(drop)
        }
    }

    /// Reads `command_config`, and returns whether it or `bootstrap` names a broker. This blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be used.
    #[doc(hidden)]
    pub fn names_brokers(&mut self) -> Result<bool, Error> {
        Ok(!self.file.insert(self.client_file()?).brokers.is_empty())
    }

    /// Captures a cluster that kbo knows, at the address and with the login that its nodes tell. A `command_config` replaces that login.
    ///
    /// # Errors
    /// Fails with the reason for each broker and listener if none can be used.
    pub async fn of_cluster(mut self, cluster: &Cluster) -> Result<Self, Error> {
        let this = self.clone();
        let file = blocking(move || this.client_file()).await?;
        self.file = Some(file.clone());
        let (has_login, cancel) = (
            self.command_config.is_some() || self.token_command.is_some(),
            self.cancel.clone(),
        );
        let find = move |mut endpoints: ClientEndpoints| {
            if has_login {
                endpoints.listeners = endpoints
                    .addresses
                    .iter()
                    .map(|address| Ok(file.at(address.clone())))
                    .collect();
            }
            enter_by_node(endpoints, &cancel, |endpoint| {
                ClusterReader::enter(endpoint.clone(), cancel.clone())
                    .map(|cluster| (cluster.cluster_id().to_owned(), endpoint))
            })
        };
        self.found = Some(cluster.enter(find).await?);
        Ok(self)
    }

    /// Captures the broker that a Compose project or a container has, if that is no node: a Redpanda, or a Kafka with ZooKeeper.
    /// Returns whether there is one.
    #[doc(hidden)]
    pub async fn find_other_broker(&mut self, choice: &Choice) -> bool {
        let addresses = other_brokers(choice).await;
        let is_found = !addresses.is_empty();
        self.file.get_or_insert_default().brokers = addresses;
        is_found
    }

    pub(super) fn client_file(&self) -> Result<ClientFile, Error> {
        match &self.file {
            Some(file) => Ok(file.clone()),
            None => client_file(
                &self.bootstrap,
                self.command_config.as_deref(),
                self.token_command.as_deref(),
            ),
        }
    }

    pub(super) fn cuts(&self) -> bool {
        self.since.is_some() || self.last.is_some()
    }

    /// `create` makes an empty output, once for each attempt.
    fn write(
        &self,
        file: &Path,
        create: &dyn Fn() -> Result<CaptureFile, Error>,
        watch: &dyn Fn(DrillEvent<'_>),
    ) -> Result<(Captured, File), Error> {
        let (mut vanished, mut told, mut attempts) = (BTreeSet::new(), BTreeSet::new(), 0);
        let mut tell = |selection: &Selection<'_>| {
            let warnings = self.warnings(selection);
            let new = warnings.iter().filter(|text| told.insert((*text).clone()));
            new.for_each(|text| watch(DrillEvent::Warning(text)));
            warnings
        };
        // A file that cannot be written is the first thing to tell.
        let mut cluster = create().and_then(|_| self.connect())?;
        let schemas = SchemaSource::of(self)?;
        loop {
            let (output, begun) = (create()?, Timestamp::now());
            await_topics(self, &mut cluster)?;
            if self.command_config.is_some() && cluster.topics.keys().all(|name| kbo_core::topics::is_internal(name)) {
                let hint = "grant READ, DESCRIBE and DESCRIBE_CONFIGS on the topics";
                return Err(Error::new(Outcome::Refused, NO_TOPIC).hint(hint));
            }
            let mut selection = Selection::of(self, &cluster, vanished)?;
            tell(&selection);
            let (topics, bytes) = (counted(selection.topics.len(), "topic"), selection.bytes);
            watch(DrillEvent::Step {
                title: &format!("capturing {topics}, about {}", human(bytes)),
                bytes,
            });
            let source = CapturedSource {
                settings: selection.broker_settings.clone(),
                is_branch: self.branch.is_some(),
                // A branch has the id of its source, and schemas of its own.
                cluster_id: self.branch.is_none().then(|| cluster.cluster_id().to_owned()),
                is_of_folder: false,
                is_made_up: self.branch.as_ref().is_some_and(|branch| branch.is_made_up),
            };
            let (spool, reader, mut count) = (output.spool()?, output.reader()?, 0);
            attempts += 1;
            match output.write(begun, source, |dir| {
                let usage = Reading::new(&mut selection, spool, schemas.needs_all_names(), watch).fill(dir)?;
                if let Some(schemas) = schemas.take(&mut selection, &usage)? {
                    (dir.schemas, count) = (Some(schemas.to_json()), schemas.len());
                }
                Ok(())
            }) {
                Ok((manifest, bytes)) => {
                    let captured = Captured {
                        is_made_up: manifest.is_made_up(),
                        undecoded: None,
                        id: manifest.id,
                        file: file.to_owned(),
                        bytes,
                        schemas: count,
                        warnings: tell(&selection),
                        topics: selection.topics.into_keys().collect(),
                        groups: selection.groups.into_keys().collect(),
                        vanished: selection.vanished.into_iter().collect(),
                    };
                    return Ok((captured, reader));
                }
                Err(Halt::Failed(error)) => return Err(error),
                Err(Halt::Outdated(why)) if attempts == ATTEMPTS => {
                    let text = format!("the cluster deletes faster than it can be read: {why}");
                    return Err(Error::new(Outcome::Failed, text).hint("capture less, with --topic, --since or --last"));
                }
                Err(Halt::Outdated(why)) => {
                    watch(DrillEvent::Warning(&format!("the capture begins again, because {why}")))
                }
            }
            vanished = selection.vanished;
        }
    }

    fn warnings(&self, selection: &Selection<'_>) -> Vec<String> {
        let mut warnings = Vec::from_iter(selection.warnings());
        if !selection.vanished.is_empty() {
            let names = some_of(&Vec::from_iter(selection.vanished.iter().cloned()));
            warnings.push(format!(
                "these topics were deleted meanwhile, and are left out: {names}"
            ));
        } else if selection.topics.is_empty() && warnings.is_empty() {
            warnings.push(NO_TOPIC.to_owned());
        }
        if selection.groups.is_empty() && self.command_config.is_some() {
            warnings.push(
                "Kafka shows no group of these topics; it hides those on which the principal lacks DESCRIBE".to_owned(),
            );
        }
        warnings
    }

    fn connect(&self) -> Result<ClusterReader, Error> {
        let enter = |endpoint| ClusterReader::enter(endpoint, self.cancel.clone());
        match &self.found {
            Some(endpoint) => enter(endpoint.clone()).map_err(of_kafka),
            None => enter_by_file(&self.client_file()?, &self.cancel, enter),
        }
    }
}

pub(super) fn create(file: &Path, force: bool) -> Result<CaptureFile, Error> {
    if file.is_dir() {
        return Err(
            Error::usage(format!("{} is a folder", file.display())).hint("to write a folder, end its name with /")
        );
    }
    CaptureFile::create(file, force).map_err(|error| match error {
        StoreError::Taken(_) => Error::from_cause(Outcome::Usage, error).hint("--force overwrites it"),
        error => error.into(),
    })
}
