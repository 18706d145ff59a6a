//! Many nodes behind one server.

use kbo_transport::carriers::Carrier;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use crate::sshd::Sshd;

/// sshd's default: from ten connections without a login on, it drops 30 % of new ones.
const USUAL: &str = "MaxStartups 10:30:100";

#[tokio::test]
async fn sixty_four_nodes_behind_one_server_log_in_at_once() {
    let Some(sshd) = Sshd::start(USUAL) else { return };
    // No retries, so that every connection dropped by the server is noticed.
    assert_eq!(sshd.settings(&["echo"]).retries, 0);
    let mut nodes = JoinSet::new();
    for _ in 0..64 {
        let carrier = sshd.carrier(&["echo"]);
        nodes.spawn(async move {
            let mut pipe = carrier.open().await?;
            pipe.writer.write_all(b"y").await.unwrap();
            assert_eq!(pipe.reader.read_u8().await.unwrap(), b'y');
            Ok::<_, kbo_core::ports::node::NodeError>(pipe)
        });
    }
    // All connections stay open until the last one is established, as in a run.
    let pipes: Result<Vec<_>, _> = nodes.join_all().await.into_iter().collect();
    assert_eq!(pipes.unwrap_or_else(|error| panic!("{error}")).len(), 64);
}
