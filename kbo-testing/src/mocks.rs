//! Mocks of the ports, for testing that something is never requested: an unexpected call panics. For realistic
//! behaviour, use [`FakeNode`](crate::FakeNode).

use async_trait::async_trait;
use bytes::Bytes;
use kbo_core::ids::{BackupId, NodeName, RunId};
use kbo_core::inventory::Dataset;
use kbo_core::manifest::{BackupKind, Manifest};
use kbo_core::ports::data::reuse::{ReuseReport, ReuseRequest};
use kbo_core::ports::node::*;
use kbo_core::ports::serving::{ServingAnswer, ServingRequest};
use kbo_core::ports::store::{ArchiveWriter, BackupStore, BackupWriter, Listed, Pin, Space, StoreError};
use kbo_core::ports::stream::{ByteSink, ByteSource, StreamError};
use mockall::mock;

mock! {
    /// A mock of a node with all of its ports. What `expect_archive` returns first are the bytes that go into the sink; what
    /// `expect_stage` gets second are the bytes that came out of the source.
    #[derive(Debug)]
    pub NodeTransport {
        /// See the method of the port.
        pub fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError>;
        /// See the method of the port.
        pub fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError>;
        /// See the method of the port.
        pub fn prove_clean(&self) -> Result<CleanStopProof, NodeError>;
        /// See the method of the port.
        pub fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError>;
        /// Returns the bytes to send, and the report.
        pub fn archive(&self, request: &ArchiveRequest) -> Result<(Vec<u8>, ArchiveReport), NodeError>;
        /// See the method of the port.
        pub fn reuse(&self, request: &ReuseRequest) -> Result<ReuseReport, NodeError>;
        /// Also receives the bytes from the source.
        pub fn stage(&self, request: &StageRequest, bytes: Vec<u8>) -> Result<StageReport, NodeError>;
        /// See the method of the port.
        pub fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError>;
        /// See the method of the port.
        pub fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError>;
        /// See the method of the port.
        pub fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError>;
        /// See the method of the port.
        pub fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError>;
    }

    impl Named for NodeTransport {
        fn name(&self) -> &NodeName;
    }

    #[async_trait]
    impl NodeContainer for NodeTransport {
        async fn look(&self) -> Result<ContainerNow, NodeError>;
        async fn stop(&self, request: &StopRequest) -> Result<StopOutcome, NodeError>;
        async fn start(&self) -> Result<StartOutcome, NodeError>;
        async fn container(&self, request: &ContainerRequest) -> Result<ContainerReport, NodeError>;
        async fn probe(&self, request: &ProbeRequest) -> Result<Probe, NodeError>;
    }

    #[async_trait]
    impl NodeKafka for NodeTransport {
        async fn kafka(&self, question: KafkaQuestion) -> Result<KafkaAnswer, NodeError>;
        async fn quorum_setup(&self, properties: &str) -> Result<QuorumSetup, NodeError>;
        async fn topics(&self, request: &TopicsRequest) -> Result<TopicsAnswer, NodeError>;
        async fn listeners(&self, handshake: bool) -> Result<Vec<ListenerFacts>, NodeError>;
        async fn serving(&self, request: &ServingRequest) -> Result<ServingAnswer, NodeError>;
    }

    #[async_trait]
    impl NodeFiles for NodeTransport {
        async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError>;
    }

    #[async_trait]
    impl Fence for NodeTransport {
        async fn fence(&self, request: &FenceRequest) -> Result<FenceReport, NodeError>;
    }

    #[async_trait]
    impl NodeLease for NodeTransport {
        async fn claim(&self, claim: &Claim) -> Result<ClaimReport, NodeError>;
        async fn holds(&self, run: &RunId) -> Result<Held, NodeError>;
        async fn agree(&self, run: &RunId) -> Result<(), NodeError>;
        async fn end_lease(&self, run: &RunId) -> Result<(), NodeError>;
        async fn release(&self) -> Result<(), NodeError>;
    }
}

#[async_trait]
impl NodeData for MockNodeTransport {
    async fn facts(&self, request: &FactsRequest) -> Result<NodeFacts, NodeError> {
        self.facts(request)
    }

    async fn space(&self, datasets: &[Dataset]) -> Result<Vec<DirSpace>, NodeError> {
        self.space(datasets)
    }

    async fn prove_clean(&self) -> Result<CleanStopProof, NodeError> {
        self.prove_clean()
    }

    async fn snapshot(&self, request: &SnapshotRequest) -> Result<SnapshotReport, NodeError> {
        self.snapshot(request)
    }

    async fn archive(&self, request: &ArchiveRequest, sink: &mut dyn ByteSink) -> Result<ArchiveReport, NodeError> {
        let (bytes, report) = self.archive(request)?;
        sink.write(Bytes::from(bytes)).await.map_err(broken)?;
        Ok(report)
    }

    async fn reuse(&self, request: &ReuseRequest) -> Result<ReuseReport, NodeError> {
        self.reuse(request)
    }

    async fn stage(&self, request: &StageRequest, source: &mut dyn ByteSource) -> Result<StageReport, NodeError> {
        let mut bytes = vec![];
        while let Some(chunk) = source.next().await.map_err(broken)? {
            bytes.extend_from_slice(&chunk);
        }
        self.stage(request, bytes)
    }

    async fn format(&self, request: &FormatRequest) -> Result<FormatReport, NodeError> {
        self.format(request)
    }

    async fn swap(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.swap(request)
    }

    async fn swap_back(&self, request: &SwapRequest) -> Result<SwapOutcome, NodeError> {
        self.swap_back(request)
    }

    async fn clean(&self, request: &CleanRequest) -> Result<CleanReport, NodeError> {
        self.clean(request)
    }
}

mock! {
    /// A mock of a node's directory of certificates.
    #[derive(Debug)]
    pub NodeFiles {}

    impl Named for NodeFiles {
        fn name(&self) -> &NodeName;
    }

    #[async_trait]
    impl NodeFiles for NodeFiles {
        async fn files(&self, request: &FilesRequest) -> Result<FilesReport, NodeError>;
    }
}

fn broken(error: StreamError) -> NodeError {
    NodeError::new(NodeErrorKind::Io, error.to_string())
}

mock! {
    /// A mock of a backup store.
    #[derive(Debug)]
    pub BackupStore {}

    #[async_trait]
    impl BackupStore for BackupStore {
        async fn space(&self) -> Result<Option<Space>, StoreError>;
        async fn begin(&self, id: &BackupId, kind: BackupKind) -> Result<Box<dyn BackupWriter>, StoreError>;
        async fn list(&self) -> Result<Vec<Listed>, StoreError>;
        async fn manifest(&self, id: &BackupId) -> Result<Manifest, StoreError>;
        async fn open(&self, id: &BackupId, archive: &str) -> Result<Box<dyn ByteSource>, StoreError>;
        async fn pin(&self, id: &BackupId, pin: &Pin) -> Result<bool, StoreError>;
        async fn unpin(&self, id: &BackupId) -> Result<bool, StoreError>;
        async fn remove(&self, id: &BackupId) -> Result<(), StoreError>;
        async fn sweep(&self) -> Result<Vec<BackupId>, StoreError>;
    }
}

mock! {
    /// A mock of a writer for a backup.
    #[derive(Debug)]
    pub BackupWriter {}

    #[async_trait]
    impl BackupWriter for BackupWriter {
        async fn create(&self, archive: &str) -> Result<Box<dyn ArchiveWriter>, StoreError>;
        async fn commit(&self, manifest: &Manifest) -> Result<(), StoreError>;
        async fn abandon(&self) -> Result<(), StoreError>;
    }
}
