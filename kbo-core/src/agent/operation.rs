//! The operations of a node, for deciding what to do when an answer is lost.

/// An operation that a client can request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(
    missing_docs,
    reason = "they are the operations of a node's ports, where they are explained"
)]
pub enum Operation {
    Facts,
    Space,
    Claim,
    Holds,
    Agree,
    EndLease,
    Look,
    Stop,
    Start,
    Kafka,
    ProveClean,
    Snapshot,
    Fence,
    Archive,
    Stage,
    Swap,
    SwapBack,
    Clean,
    Container,
    QuorumSetup,
    Format,
    Files,
    Listeners,
    Topics,
}

impl Operation {
    /// Whether it can be sent again if its result is unknown: it does not depend on the connection, and repeating it
    /// changes nothing. For `Files` this depends on the request, so the caller decides.
    pub fn may_be_repeated(self) -> bool {
        use Operation::*;
        match self {
            Facts | Space | Claim | Look | Start | Kafka | ProveClean | Clean | Holds | Agree | EndLease
            | Container | QuorumSetup | Listeners | Topics => true,
            Stop | Snapshot | Fence | Archive | Stage | Swap | SwapBack | Format | Files => false,
        }
    }

    /// Name for logs.
    pub fn name(self) -> &'static str {
        use Operation::*;
        match self {
            Facts => "facts",
            Space => "space",
            Claim => "claim",
            Holds => "holds",
            Agree => "agree",
            EndLease => "end_lease",
            Look => "look",
            Stop => "stop",
            Start => "start",
            Kafka => "kafka",
            ProveClean => "prove clean",
            Snapshot => "snapshot",
            Fence => "fence",
            Archive => "archive",
            Stage => "stage",
            Swap => "swap",
            SwapBack => "swap back",
            Clean => "clean",
            Container => "container",
            QuorumSetup => "quorum setup",
            Format => "format",
            Files => "files",
            Listeners => "listeners",
            Topics => "topics",
        }
    }
}
