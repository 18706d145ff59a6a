//! The suites that every implementation, fake and decorator of a port must pass: each port has its own.
//!
//! What runs over what, and where:
//!
//! | Suite | the fake, plain and decorated | the node itself | its agent over a pair of streams | as a child process | over SSH | through Docker |
//! |---|---|---|---|---|---|---|
//! | [`data`], [`container()`], [`kafka()`], [`files()`] | yes | yes | yes | yes | yes | yes |
//! | [`fence`] | yes | yes | yes | yes | yes | yes |
//! | [`lease`] | yes | has none | yes | yes | yes | yes |
//! | tests | `kbo-core/tests/orchestrator/conforming.rs` | `kbo-node/src/agent/tests/conforming.rs` | the same | `kbo-node/tests/agent_process/` | the same | the same |
//!
//! All suites of a node also run on a service of a real systemd and on a pod of a real Kubernetes, in `agent_process`.
//!
//! [`companion()`] is for a harness whose node is a companion.
//!
//! A fence needs a cgroup of its own. Through Docker it freezes a real container; on the other real nodes, a process in a cgroup.
//!
//! | Suite | in memory | a directory | a directory, through a separate process | a repository |
//! |---|---|---|---|---|
//! | [`control()`] | yes | yes | yes | |
//! | [`store()`] | yes | yes | yes | yes |
//! | tests | `kbo-testing/tests/ports.rs` | `kbo-archive/tests/store/conforming.rs` | `kbo-cli/tests/program/store_process.rs` | `kbo-repository/tests/repository/conforming.rs` |

mod archiving;
mod certs;
mod companion;
mod container;
mod control;
mod fencing;
mod fixtures;
mod kafka;
mod leasing;
mod looking;
mod reusing;
mod staging;
mod store;
mod swapping;

use std::sync::Arc;

use async_trait::async_trait;
pub use companion::companion;
pub use control::control;
use kbo_core::agent::Host;
use kbo_core::ids::RunId;
use kbo_core::inventory::Dataset;
use kbo_core::ports::node::{
    ContainerState, Fence, NodeContainer, NodeData, NodeError, NodeFiles, NodeKafka, NodeLease, NodeTransport,
};
pub use store::store;

use super::state::Files;

/// The ports of the node under test.
#[derive(Clone)]
pub struct Ports {
    /// Facts, snapshots, archives, staging and swaps.
    pub data: Arc<dyn NodeData>,
    /// Stops, starts and creates its container.
    pub container: Arc<dyn NodeContainer>,
    /// Asks its Kafka for readiness, quorum and partitions.
    pub kafka: Arc<dyn NodeKafka>,
    /// Its directory of certificates.
    pub files: Arc<dyn NodeFiles>,
    /// Freezes its container for an instant.
    pub fence: Arc<dyn Fence>,
    /// Its lease, which only a transport has.
    pub lease: Option<Arc<dyn NodeLease>>,
}

impl Ports {
    /// All ports of a transport, including its lease.
    pub fn of(node: Arc<dyn NodeTransport>) -> Self {
        Self {
            data: node.clone(),
            container: node.clone(),
            kafka: node.clone(),
            files: node.clone(),
            fence: node.clone(),
            lease: Some(node),
        }
    }

    /// The ports of an agent's own node, which has no lease.
    pub fn of_host(node: Arc<dyn Host>) -> Self {
        Self {
            data: node.clone(),
            container: node.clone(),
            kafka: node.clone(),
            files: node.clone(),
            fence: node,
            lease: None,
        }
    }

    /// Gives the lease back, where there is one.
    async fn release(&self) -> Result<(), NodeError> {
        match &self.lease {
            Some(lease) => lease.release().await,
            None => Ok(()),
        }
    }

    /// Ends a run's lease, where there is one.
    async fn end_lease(&self, run: &RunId) -> Result<(), NodeError> {
        match &self.lease {
            Some(lease) => lease.end_lease(run).await,
            None => Ok(()),
        }
    }
}

/// What the test of a node provides. The node has one directory per dataset, and its container runs Kafka or a
/// stand-in.
#[async_trait]
pub trait Harness: Send + Sync {
    /// A node with a running container and no files of kbo, whatever an earlier case has left.
    async fn node(&self) -> Ports;

    /// Replaces the content of a dataset's live directory with `files`.
    async fn put(&self, dataset: Dataset, files: &Files);

    /// The content of a dataset's live directory.
    async fn live(&self, dataset: Dataset) -> Files;

    /// State of the container, determined without the transport.
    async fn container(&self) -> ContainerState;

    /// Path of a directory for small files, as used in requests. It does not exist on a fresh node.
    fn certs(&self) -> String;

    /// The content of that directory, except kbo's own files.
    async fn placed(&self) -> Files;

    /// All files of kbo on the node, except those in the directory for small files.
    async fn leftovers(&self) -> Vec<String>;
}

/// What the test of a transport provides in addition, because its node has a lease.
#[async_trait]
pub trait Leasing: Harness {
    /// A second connection, as from another kbo, to the node that [`Harness::node`] returned last.
    async fn again(&self) -> Ports;

    /// All clients have disappeared without ending their runs. Returns once the node has done its own undo.
    async fn abandoned(&self);

    /// Whether a start may return before there is a container, as that of a pod does. The node then has none to tell of.
    fn queues_starts(&self) -> bool {
        false
    }
}

/// Runs the suites of all ports of a transport except [`fence`], which not every container allows.
///
/// # Panics
/// It breaks a contract; the message says where. The same goes for every suite.
pub async fn transport(harness: &dyn Leasing) {
    host(harness).await;
    lease(harness).await;
}

/// Runs the suites of all ports that a node has without a lease, except [`fence`].
///
/// # Panics
/// As [`transport`].
pub async fn host(harness: &dyn Harness) {
    container(harness).await;
    data(harness).await;
    files(harness).await;
    kafka(harness).await;
}

/// The contract of [`NodeContainer`], tried out.
///
/// # Panics
/// As [`transport`].
pub async fn container(harness: &dyn Harness) {
    container::stop_and_start_say_what_they_found(harness).await;
    container::a_container_that_is_there_is_not_made_again(harness).await;
}

/// The contract of [`NodeData`], tried out.
///
/// # Panics
/// As [`transport`].
pub async fn data(harness: &dyn Harness) {
    looking::facts_tell_what_stands_there(harness).await;
    looking::cleaning_what_is_not_there_is_done(harness).await;
    looking::work_folders_of_dead_runs_are_told_and_swept(harness).await;
    swapping::a_round_trip_returns_the_files_exactly(harness).await;
    swapping::data_at_work_are_not_touched(harness).await;
    swapping::a_swap_is_undone(harness).await;
    swapping::replaced_data_are_kept_on_request(harness).await;
    swapping::what_is_kept_is_told_swapped_in_again_and_removed(harness).await;
    swapping::what_was_replaced_is_not_a_sweeps_to_remove(harness).await;
    staging::nothing_staged_cannot_be_swapped(harness).await;
    staging::a_damaged_archive_is_not_staged(harness).await;
    staging::an_archive_of_another_hash_is_not_staged(harness).await;
    staging::an_archive_of_other_directories_is_not_staged(harness).await;
    staging::a_source_that_breaks_stages_nothing(harness).await;
    staging::staging_again_after_damage_works(harness).await;
    reusing::what_matches_is_reused_and_an_undo_returns_its_tail(harness).await;
    archiving::configuration_is_read_while_the_container_runs(harness).await;
    archiving::a_sink_that_fails_ends_the_archive_and_not_the_transport(harness).await;
    archiving::free_space_is_told_while_an_archive_is_on_its_way(harness).await;
    archiving::archiving_without_a_snapshot_fails(harness).await;
    archiving::an_archive_in_chunks_is_sent_once_and_staged_like_any_other(harness).await;
}

/// The contract of [`NodeFiles`], tried out.
///
/// # Panics
/// As [`transport`].
pub async fn files(harness: &dyn Harness) {
    certs::files_change_at_the_commit_and_not_before(harness).await;
    certs::an_undo_of_files_is_as_if_nothing_had_been(harness).await;
    certs::a_rollback_exchanges_files_and_exchanges_them_again(harness).await;
    certs::dropped_files_cannot_be_put_in_place(harness).await;
    certs::files_stay_in_their_directory(harness).await;
}

/// The contract of [`NodeKafka`], tried out.
///
/// # Panics
/// As [`transport`].
pub async fn kafka(harness: &dyn Harness) {
    kafka::listeners_are_told_whether_or_not_they_answer(harness).await;
    kafka::a_kafka_that_is_down_is_not_ready_yet(harness).await;
}

/// The contract of [`Fence`], tried out on a container that can be frozen.
///
/// # Panics
/// As [`transport`].
pub async fn fence(harness: &dyn Harness) {
    fencing::what_a_frozen_container_had_is_archived_while_it_runs_on(harness).await;
    fencing::a_container_that_is_down_is_taken_as_it_lies(harness).await;
    fencing::a_fence_without_links_freezes_nothing_and_cleaning_ends_one(harness).await;
}

/// The contract of [`NodeLease`], tried out.
///
/// # Panics
/// As [`transport`].
pub async fn lease(harness: &dyn Leasing) {
    leasing::what_is_swapped_for_a_run_is_confirmed_agreed_to_and_forgotten(harness).await;
    leasing::a_node_works_on_after_giving_its_lease_back(harness).await;
    leasing::a_living_run_of_another_centre_keeps_its_node(harness).await;
    leasing::a_node_whose_caller_vanishes_is_as_it_was_found(harness).await;
}
