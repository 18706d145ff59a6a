//! Backs up a whole Kafka cluster (KRaft), and puts it or a single topic back exactly: records, offsets, groups, users and settings.
//!
//! A cold backup stops the cluster for the time of a restart, and an instant one freezes it for some milliseconds. Kafka may run in a
//! Compose project, in containers or as systemd services, here or over SSH.
//!
//! # Start here
//!
//! One call opens a [`Kafka`], and one call does each job:
//!
//! ```no_run
//! # async fn example() -> Result<(), kbo::Error> {
//! let kafka = kbo::Kafka::from_compose(".").await?;
//!
//! println!("{}", kafka.back_up_instant().await?.verdict);
//! kafka.restore("latest").await?;
//!
//! kafka.back_up_as("seeded").await?; // once
//! kafka.reset("seeded").await?; // before each test
//! # Ok(()) }
//! ```
//!
//! | To | Call |
//! |---|---|
//! | open a cluster | [`Kafka::from_compose`], [`Kafka::from_container`], [`Kafka::from_file`] |
//! | back it up | [`Kafka::back_up`], [`Kafka::back_up_cold`], [`Kafka::back_up_instant`], [`Kafka::back_up_as`] |
//! | put it back | [`Kafka::restore`], [`Kafka::reset`] |
//! | give a test a Kafka of its own | [`Kafka::branch`] |
//! | do anything else | [`Kafka::cluster`], and the rest of this page |
//!
//! The calls run hooks and write metrics as the commands do. They need [the program `kbo`](#the-program-kbo) in `PATH`, and a
//! multi-threaded tokio runtime. The project's manual, in `docs/`, explains the concepts.
//!
//! # A backup, step by step
//!
//! The longer way lets you see the plan before it runs. It runs no hooks.
//!
//! ```no_run
//! use kbo::prelude::*;
//!
//! # async fn example() -> Result<(), kbo::Error> {
//! let session = Kbo::from_file("kbo.toml")?.open().await?.lock("backup").await?;
//! let plan = session.plan_backup(BackupKind::Cluster).await?;
//! println!("{plan}");
//! let report = session.run(plan).await;
//! println!("{}", report.verdict);
//! # Ok(()) }
//! ```
//!
//! Each call returns what the next one needs, so no step can be left out:
//!
//! | Call | Returns | Use |
//! |---|---|---|
//! | [`Kbo::from_file`] | [`Kbo`] | configuration and options |
//! | [`Kbo::open`] | [`Cluster`] | inspects nodes and backups, and makes plans; changes nothing |
//! | [`Cluster::lock`] | [`Session`] | runs one plan; dead runs are undone before it is returned |
//! | [`Session::run`] | [`Report`] | the result: [`Report::outcome`] as a value, [`Report::verdict`] as a sentence |
//!
//! If preflight refuses a plan, [`Session::run`] changes nothing and lists all reasons in [`Report::findings`].
//! [`Plan::is_refused`] tells in advance.
//!
//! # A restore, step by step
//!
//! ```no_run
//! use kbo::prelude::*;
//!
//! # async fn example() -> Result<(), kbo::Error> {
//! let session = Kbo::from_file("kbo.toml")?.open().await?.lock("restore").await?;
//! let backup = session.find("latest", Wanted::Whole).await?;
//! let plan = session.plan_restore(backup).await?;
//! let report = session.run(plan).await;
//! println!("{}", report.verdict);
//! # Ok(()) }
//! ```
//!
//! [`Restore`] has options: single topics, the data only, what happens to the replaced data, a backup of another cluster.
//! [`Report::served`] tells what Kafka was seen to serve, and [`Report::holds`] whose retention was extended for the age of the backup.
//! [`Session::release_holds`] sets it back.
//!
//! # Stops and starts
//!
//! ```no_run
//! use kbo::prelude::*;
//!
//! # async fn example() -> Result<(), kbo::Error> {
//! let session = Kbo::from_file("kbo.toml")?.open().await?.lock("maintenance").await?;
//! let plan = session.plan_power(Power::stop()).await?;
//! println!("{}", session.run(plan).await.verdict);
//! # Ok(()) }
//! ```
//!
//! [`Power`] also starts and restarts, some nodes or all, and one after the other while the cluster serves.
//!
//! # The other features
//!
//! Each has a module with its requests and reports, whose fields are made of [`types`]. The crate's `examples` are whole programs.
//!
//! | To | Call | Read |
//! |---|---|---|
//! | list, verify, export, import and look into backups | [`Cluster::catalog`] | [`backups`] |
//! | prove that a backup starts and serves its records | [`Cluster::drill`] | [`drill`] |
//! | start private Kafkas from a backup, or make an image of it | [`Cluster::branch`], [`Cluster::image`] | [`branch`] |
//! | write a topic's records into a running cluster | [`Cluster::replay`] | [`replay`] |
//! | restore onto other nodes, as a clone | | [`onto`] |
//! | make keystores and deploy them | [`Cluster::make_certs`], [`Cluster::deploy_certs`] | [`certs`] |
//! | see how things stand | [`Cluster::check`], [`Cluster::status`], [`Cluster::report`] | [`check`], [`status`], [`report`] |
//! | run with hooks and metrics, or by a timer | [`Cluster::back_up`], [`Cluster::restore_with`] | [`hooks`], [`schedule`] |
//! | find a cluster without a kbo.toml | [`discovery::locate`] | [`discovery`] |
//! | reach a node in your own way, or test without one | [`Kbo::transport`] | [`transport`], [`orchestrator`] |
//!
//! The cargo feature `s3` is on by default. Without it, repositories in a bucket and the login of Amazon MSK are refused.
//!
//! # The program `kbo`
//!
//! Two processes do work outside your program: an agent that is copied to the nodes, and one that accesses the
//! store's disk and can be abandoned if that disk hangs. Both run the program `kbo` of this crate's version.
//! [`Kbo::open`] looks for it in `PATH`, or takes the path given to [`Kbo::program`], and refuses another
//! version or protocol. Your own program is never started for this, unless [`Kbo::program_is_this`] declares that it
//! can serve as kbo.
//!
//! # During a run
//!
//! [`Kbo::on_event`] receives phases, steps, transferred bytes and waits as [`Event`]s. To end a run early, keep a
//! clone of its [`Cancel`] and call [`Cancel::ask`]: the run undoes its changes and leaves the cluster as it was
//! found.
//!
//! Runs need a multi-threaded tokio runtime with time and I/O enabled (`#[tokio::main]`). Do not drop their futures
//! halfway. If your program ends during a run, the nodes start themselves again after two minutes, and the next
//! [`Cluster::lock`] undoes the rest.
//!
//! The futures are `Send`, so a run can be a task of its own:
//!
//! ```no_run
//! # use kbo::prelude::*;
//! # fn example(cluster: kbo::Cluster) {
//! tokio::spawn(async move {
//!     let session = cluster.lock("backup").await?;
//!     let plan = session.plan_backup(BackupKind::Cluster).await?;
//!     Ok::<_, kbo::Error>(session.run(plan).await)
//! });
//! # }
//! ```
//!
//! # Errors
//!
//! There is one error type, [`Error`]. Its [`Outcome`] tells what the failure means for the cluster, in the terms of
//! kbo's exit codes. The calls of [`Kafka`] return it for a run that is refused or fails. With [`Session::run`], such a
//! failure is part of the [`Report`] instead.
//!
//! # What is promised
//!
//! The manual's page on the library, `docs/library.md`, says which names stay. The other crates of kbo are internal, except `kbo-testing`.

// The folders of the code:
//   access      opens a cluster: transports, passphrases and the program for the nodes
//   runs        backups, restores, stops, starts and clones, under a lock
//   catalog     lists, verifies, copies and rotates backups, and chooses among the stores
//   records     shows, compares and replays the topics in backups
//   sandboxes   rehearsals, branches, images and seed files
//   monitoring  checks, status, reports, hooks, metrics and schedules
//   setup       discovery, kbo.toml, SSH logins and certificates
mod access;
mod api;
mod catalog;
#[doc(hidden)]
pub mod cli;
mod cluster;
mod error;
mod event;
mod files;
mod kafka;
mod monitoring;
mod records;
mod runs;
mod sandboxes;
mod setup;

pub use access::open::Kbo;
pub use access::passphrases::Passphrases;
pub use api::{
    backups, branch, certs, check, config, discovery, drill, hooks, onto, orchestrator, prelude, replay, report,
    schedule, seed, status, transport, types,
};
pub use catalog::Backups;
pub use cluster::Cluster;
pub use error::Error;
pub use event::Event;
pub use kafka::Kafka;
pub use kbo_archive::store::Wanted;
pub use kbo_core::manifest::BackupKind;
pub use kbo_core::run::cancel::Cancel;
pub use kbo_core::run::report::{Outcome, Report};
pub use kbo_core::secret::Secret;
pub use runs::backup::{Backup, Restore};
pub use runs::plan::Plan;
pub use runs::power::Power;
pub use runs::recovery::Recovery;
pub use runs::session::{Accepts, Locking, Session};
