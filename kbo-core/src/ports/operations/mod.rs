//! The table of a node's operations: request, reply, whether each may be repeated, and its deadline.
//!
//! From it follow the decorators, the deadlines, and in kbo-transport the messages, the client and the agent's dispatch.
//!
//! # Adding an operation
//!
//! 1. Its port in `kbo-core/src/ports/`: request, reply and method.
//! 2. This file: a row under that port, like `serving`. If it has to mind the lease, also a method in `agent/session.rs`.
//! 3. That port of `LocalNode` in `kbo-node/src/local/`: the work.
//! 4. That port of the fakes in `kbo-testing/src/`, which the compiler lists. `FakeHost` does the work.
//! 5. A test in `kbo-testing/src/conformance/`.
//! 6. The list of tests in `kbo-testing/src/conformance/mod.rs`.
//!
//! As for any change of a message, the agent's `PROTOCOL` rises once between two releases. The ports are public, so run
//! `cargo xtask surface` too.
//!
//! # Rows
//!
//! A row becomes a variant of [`Operation`], [`Asked`] and the protocol's `Request`. A `custom` row is no single exchange of messages:
//! each transport has the method that the row names, and it is never repeated.
//!
//! | column | says |
//! |---|---|
//! | `repeatable` | whether the client sends it once more if the connection breaks before the answer |
//! | `deadline` | its [`Deadline`]; `deadline(request)` if that or a decorator depends on the request |
//! | `wire` | its variants of `Request` and `Reply`; a reply without a type is shared |
//! | `log` | its name in the agent's log |
//! | `serve` | what the agent calls: its own method, which minds the lease, or the node's |
//! | `then` | a method of the decorator that gets the reply |

mod expand;
mod kinds;

use std::time::Duration;

use self::kinds::Limit::{Fixed, Linking, Patience, PatiencePlus, TwicePatiencePlus};
pub use self::kinds::{Deadline, Limit};
use super::data::reuse::{ReuseReport, ReuseRequest};
use super::decorator::Decorator;
use super::node::*;
use super::serving::{ServingAnswer, ServingRequest};
use super::stream::{ByteSink, ByteSource};
use crate::ids::RunId;
use crate::inventory::Dataset;

/// Facts include a look at every file of the directories. Nothing is stopped meanwhile.
const FACTS: Limit = Fixed(Duration::from_secs(1800));
/// Extra time for starting a container compared with inspecting it: the engine inspects it first.
const START: Duration = Duration::from_secs(40);
/// Pulling an image or formatting log dirs.
const CONTAINER: Limit = Fixed(Duration::from_secs(2400));
/// Removing files, while the cluster runs.
const CLEAN: Limit = Fixed(Duration::from_secs(1800));
/// A claim at the beginning of a run. Nothing is stopped yet, but the node may have to finish a stop and undo a dead
/// run first.
const CLAIM: Limit = Fixed(Duration::from_secs(1800));
/// Copying whole partitions, while the cluster runs.
const COPY: Limit = Fixed(Duration::from_secs(6 * 3600));
/// Requests about the lease.
const LEASE: Limit = Fixed(Duration::from_secs(30));

expand::operations! {
    NodeData {
        /// Collects the facts for preflight.
        fn facts(request: &FactsRequest) -> NodeFacts {
            wire: Facts(FactsRequest) -> Facts(Box<NodeFacts>), log: "facts",
            serve: agent.facts(&request), repeatable: true,
            deadline(request: &FactsRequest):
                (if request.datasets.is_empty() { Patience } else { FACTS }, "inspect its state and directories"),
            then: saw,
        }
        /// Asks for the free space on the filesystems of these datasets.
        fn space(datasets: &[Dataset]) -> Vec<DirSpace> {
            wire: Space(Vec<Dataset>) -> Space(Vec<DirSpace>), log: "space",
            serve: agent.node.space(&datasets), repeatable: true,
            deadline: (Patience, "report its free space"),
        }
        /// Checks in the log dirs whether Kafka stopped cleanly.
        fn prove_clean() -> CleanStopProof {
            wire: ProveClean -> Proof(CleanStopProof), log: "prove clean",
            serve: agent.node.prove_clean(), repeatable: true,
            deadline: (Patience, "check its clean stop"),
        }
        /// Takes a snapshot in the run's work folder.
        fn snapshot(request: &SnapshotRequest) -> SnapshotReport {
            wire: Snapshot(SnapshotRequest) -> Snapshot(SnapshotReport), log: "snapshot",
            serve: agent.snapshot(&request), repeatable: false,
            deadline: (Linking, "take a snapshot"),
        }
        /// Formats log dirs beside the live ones.
        fn format(request: &FormatRequest) -> FormatReport {
            wire: Format(FormatRequest) -> Format(FormatReport), log: "format",
            serve: agent.format(&request), repeatable: false,
            deadline: (CONTAINER, "format its log dirs"),
        }
        /// Replaces the live directories with the staged ones.
        fn swap(request: &SwapRequest) -> SwapOutcome {
            wire: Swap(SwapRequest) -> Swap(SwapOutcome), log: "swap",
            serve: agent.swap(&request), repeatable: false,
            deadline: (Patience, "swap its directories"),
        }
        /// Puts back the directories that a swap has replaced.
        fn swap_back(request: &SwapRequest) -> SwapOutcome {
            wire: SwapBack(SwapRequest) -> Swap, log: "swap back",
            serve: agent.swap_back(&request), repeatable: false,
            deadline: (Patience, "swap its directories back"),
        }
        /// Removes work folders.
        fn clean(request: &CleanRequest) -> CleanReport {
            wire: Clean(CleanRequest) -> Clean(CleanReport), log: "clean",
            serve: agent.clean(request), repeatable: true,
            deadline: (CLEAN, "remove work folders"),
        }
        /// Compares the live files with those of a backup, so that a restore can reuse them.
        fn reuse(request: &ReuseRequest) -> ReuseReport {
            wire: Reuse(ReuseRequest) -> Reuse(ReuseReport), log: "reuse",
            serve: agent.reuse(&request), repeatable: false,
            deadline: (FACTS, "compare its files with the backup"),
        }
        custom fn archive(request: &ArchiveRequest, sink: &mut dyn ByteSink) -> ArchiveReport = pass_archive;
        custom fn stage(request: &StageRequest, source: &mut dyn ByteSource) -> StageReport = pass_stage;
    }

    NodeContainer {
        /// Inspects the container.
        fn look() -> ContainerNow {
            wire: Look -> Look(ContainerNow), log: "look",
            serve: agent.node.look(), repeatable: true,
            deadline: (Patience, "tell its state"),
        }
        /// Stops the container, and takes the lease if one is requested.
        fn stop(request: &StopRequest) -> StopOutcome {
            wire: Stop(StopRequest) -> Stop(StopOutcome), log: "stop",
            serve: agent.stop(&request), repeatable: false,
            deadline(request: &StopRequest): (PatiencePlus(request.timeout), "stop"),
        }
        /// Starts the container without waiting for Kafka.
        fn start() -> StartOutcome {
            wire: Start -> Start(StartOutcome), log: "start",
            serve: agent.start(), repeatable: true,
            deadline: (PatiencePlus(START), "start"),
        }
        /// Compares, creates, replaces or removes the container. May contain secrets.
        fn container(request: &ContainerRequest) -> ContainerReport {
            wire: Container(ContainerRequest) -> Container(ContainerReport), log: "container",
            serve: agent.container(&request), repeatable: true,
            deadline(request: &ContainerRequest): {
                let may_pull = matches!(request, ContainerRequest::Create(_) | ContainerRequest::Replace { .. });
                (if may_pull { CONTAINER } else { TwicePatiencePlus(START) }, "change or compare its container")
            },
        }
        /// Asks whether a companion is ready.
        fn probe(request: &ProbeRequest) -> Probe {
            wire: Probe(ProbeRequest) -> Probe(Probe), log: "probe",
            serve: agent.probe(&request), repeatable: true,
            deadline: (PatiencePlus(START), "tell whether it is ready"),
        }
    }

    NodeKafka {
        /// Queries the node's own Kafka listener.
        fn kafka(question: KafkaQuestion) -> KafkaAnswer {
            wire: Kafka(KafkaQuestion) -> Kafka(KafkaAnswer), log: "kafka",
            serve: agent.node.kafka(question), repeatable: true,
            deadline: (Patience, "ask its Kafka"),
        }
        /// Reads the quorum's configuration from the properties file at this path in the container.
        fn quorum_setup(properties: &str) -> QuorumSetup {
            wire: QuorumSetup(String) -> QuorumSetup(QuorumSetup), log: "quorum setup",
            serve: agent.node.quorum_setup(&properties), repeatable: true,
            deadline: (Patience, "read its properties file"),
        }
        /// Lists the listeners; if true, with the certificates that they present.
        fn listeners(handshake: bool) -> Vec<ListenerFacts> {
            wire: Listeners(bool) -> Listeners(Vec<ListenerFacts>), log: "listeners",
            serve: agent.node.listeners(handshake), repeatable: true,
            deadline: (Patience, "list its listeners"),
        }
        /// Inspects or changes topics and groups.
        fn topics(request: &TopicsRequest) -> TopicsAnswer {
            wire: Topics(TopicsRequest) -> Topics(TopicsAnswer), log: "topics",
            serve: agent.topics(&request), repeatable: true,
            deadline(request: &TopicsRequest): match request {
                TopicsRequest::Admin(_) => (Patience, "ask its Kafka"),
                TopicsRequest::CheckUndone(_) => (FACTS, "read the partitions that it keeps"),
                TopicsRequest::SetAside { .. } => (Linking, "set partitions aside"),
                TopicsRequest::StageAside { .. } => (COPY, "stage the partitions that were set aside"),
            },
        }
        /// Inspects or changes what Kafka serves after a restore.
        fn serving(request: &ServingRequest) -> ServingAnswer {
            wire: Serving(ServingRequest) -> Serving(ServingAnswer), log: "serving",
            serve: agent.serving(&request), repeatable: true,
            deadline(request: &ServingRequest): match request {
                ServingRequest::Keep { .. } => (Linking, "set partitions aside"),
                ServingRequest::Displaced { .. } => (FACTS, "read the partitions that it keeps"),
                ServingRequest::StageDisplaced { .. } => (COPY, "stage the partitions that were set aside"),
                _ => (Patience, "ask its Kafka"),
            },
        }
    }

    NodeFiles {
        /// Installs or examines small files. Contains keys. Whether it may be repeated depends on the request.
        fn files(request: &FilesRequest) -> FilesReport {
            wire: Files(Files) -> Files(FilesReport), log: "files",
            serve: agent.node.files(&request.into()), repeatable: false,
            deadline(request: &FilesRequest): (Patience, "read or write files"),
        }
    }

    Fence {
        /// Performs one step of a fence.
        fn fence(request: &FenceRequest) -> FenceReport {
            wire: Fence(FenceRequest) -> Fence(FenceReport), log: "fence",
            serve: agent.fence(&request), repeatable: false,
            deadline(request: &FenceRequest): match request {
                FenceRequest::Link { .. } => (Linking, "link for an instant backup"),
                FenceRequest::Keep { .. } => (Linking, "keep for an instant backup"),
                // The node thaws by itself long before this deadline.
                FenceRequest::Freeze { .. } => (LEASE, "freeze for an instant backup"),
                FenceRequest::Thaw { .. } => (LEASE, "thaw for an instant backup"),
            },
        }
    }

    NodeLease {
        /// Claims the node for a run, after undoing what dead runs of other centres left.
        fn claim(claim: &Claim) -> ClaimReport {
            wire: Claim(Box<Claim>) -> Claim(ClaimReport), log: "claim",
            serve: agent.claim(*claim), repeatable: true,
            // During an undo the other nodes, and with them the cluster, wait for this answer.
            deadline(claim: &Claim): (if claim.undoing { Patience } else { CLAIM }, "accept the run's claim"),
        }
        /// Asks what the node holds for this run.
        fn holds(run: &RunId) -> Held {
            wire: Holds(RunId) -> Holds(Held), log: "holds",
            serve: agent.holds(&run), repeatable: true,
            deadline: (LEASE, "confirm its lease"),
        }
        /// Asks the node to agree, durably, to keep the data that were swapped for this run.
        fn agree(run: &RunId) -> () {
            wire: Agree(RunId) -> Done, log: "agree",
            serve: agent.agree(&run), repeatable: true,
            deadline: (LEASE, "keep the swapped data"),
        }
        /// Ends this run's lease: the node undoes nothing on its own any more.
        fn end_lease(run: &RunId) -> () {
            wire: EndLease(RunId) -> Done, log: "end_lease",
            serve: agent.end_lease(&run), repeatable: true,
            deadline: (LEASE, "release its lease"),
        }
        custom fn release() -> () = pass_release;
    }
}
