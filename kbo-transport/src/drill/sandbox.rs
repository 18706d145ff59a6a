//! The containers of a rehearsal, as the central machine sees them.

use std::path::Path;
use std::time::Duration;

use kbo_core::cancel::{Cancel, Urgency};
use kbo_core::ids::NodeName;
use kbo_core::ports::node::{NodeError, NodeErrorKind, StageRequest};
use kbo_core::rehearsal::Rehearsal;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::{HOST, Order, Prepared, ROOT, Reply, Room, Subject, home};
use crate::carriers::AgentPipe;
use crate::carriers::docker::Throwaway;

/// Label of all containers of a rehearsal. Its value is the name of the one that holds the others.
pub const LABEL: &str = "kbo.drill";

/// How long the holder may say nothing. It is silent longest while its disk takes the end of an archive.
const SILENCE: Duration = Duration::from_secs(15 * 60);

/// The containers of one rehearsal. They end when this is dropped or kbo dies, unless they are kept.
pub struct Sandbox {
    engine: Throwaway,
    name: String,
    nodes: Vec<String>,
    replies: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    orders: Box<dyn AsyncWrite + Send + Unpin>,
    complaints: std::sync::Arc<dyn Fn() -> String + Send + Sync>,
    _guard: Box<dyn std::any::Any + Send>,
}

impl Sandbox {
    /// Pulls the images that the engine at `host` lacks, and starts the holder in the first of them, with a copy of `program`.
    /// `cancel` ends a pull. Do not drop the future instead: a container that never starts does not go by itself.
    ///
    /// # Errors
    /// Fails if the engine does not answer, cannot get an image, or cannot run the holder.
    pub async fn open(host: &str, images: &[String], program: &Path, cancel: &Cancel) -> Result<Self, NodeError> {
        let engine = Throwaway::connect(host).await?;
        for image in images {
            tokio::select! {
                pulled = engine.pull(image) => pulled?,
                () = cancel.reached(Urgency::Gentle) => return Err(NodeError::new(NodeErrorKind::Interrupted, "interrupted")),
            }
        }
        engine.sweep(LABEL).await;
        let mut random = [0; 4];
        crate::random(&mut random).map_err(|error| NodeError::new(NodeErrorKind::Agent, error.to_string()))?;
        let name = format!("kbo-drill-{}", hex::encode(random));
        let mut body = body(&name, images.first().map_or("", String::as_str));
        body["Hostname"] = json!(HOST);
        body["Volumes"] = json!({ ROOT: {} });
        body["HostConfig"]["NetworkMode"] = json!("none");
        // For the addresses of a dynamic quorum. It applies to the container's own loopback interface alone.
        body["HostConfig"]["CapAdd"] = json!(["NET_ADMIN"]);
        body["HostConfig"]["LogConfig"] = json!({ "Type": "none" });
        let AgentPipe {
            reader,
            writer,
            complaints,
            guard,
            ..
        } = engine.run_program(&name, body, program, "drill-agent").await?;
        Ok(Self {
            engine,
            name,
            nodes: vec![],
            replies: BufReader::new(reader),
            orders: writer,
            complaints,
            _guard: guard,
        })
    }

    /// The name of the holder. Those of the nodes' containers begin with it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What the machine has left. This must be the first call.
    ///
    /// # Errors
    /// Fails if the holder does not answer. So do all other methods.
    pub async fn room(&mut self) -> Result<Room, NodeError> {
        match self.reply(&|_| {}).await? {
            Reply::Room(room) => Ok(room),
            other => Err(self.lost(&format!("answers {other:?}"))),
        }
    }

    /// Begins to unpack an archive. Its bytes follow with [`Self::write`], and [`Self::unpacked`] ends it.
    ///
    /// # Errors
    /// As for [`Self::room`].
    pub async fn unpack(&mut self, node: &NodeName, request: StageRequest) -> Result<(), NodeError> {
        self.order(&Order::Unpack(node.clone(), Box::new(request))).await
    }

    /// The next bytes of the archive.
    ///
    /// # Errors
    /// As for [`Self::room`].
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        for piece in bytes.chunks(1 << 20) {
            self.frame(piece).await?;
        }
        Ok(())
    }

    /// Waits until the archive is unpacked and verified.
    ///
    /// # Errors
    /// [`NodeErrorKind::Damaged`] if it is not what the manifest says.
    pub async fn unpacked(&mut self) -> Result<(), NodeError> {
        self.frame(&[]).await?;
        self.reply(&|_| {}).await.map(drop)
    }

    /// Has the segments read and the nodes configured. `progress` gets the bytes read so far.
    ///
    /// # Errors
    /// Fails if a node cannot be configured.
    pub async fn prepare(&mut self, subject: Subject, progress: &(dyn Fn(u64) + Sync)) -> Result<Prepared, NodeError> {
        self.order(&Order::Prepare(Box::new(subject))).await?;
        match self.reply(progress).await? {
            Reply::Prepared(prepared) => Ok(prepared),
            other => Err(self.lost(&format!("answers {other:?}"))),
        }
    }

    /// Starts a node in an image that [`Self::open`] was given.
    ///
    /// # Errors
    /// Fails if the engine cannot start its container.
    pub async fn start(&mut self, node: &NodeName, image: &str) -> Result<(), NodeError> {
        let (name, holder) = (format!("{}-{node}", self.name), format!("container:{}", self.name));
        let mut body = body(&self.name, image);
        body["Entrypoint"] = json!(["/bin/sh"]);
        body["Cmd"] = json!([home(node).join("start")]);
        body["HostConfig"]["NetworkMode"] = json!(holder);
        body["HostConfig"]["PidMode"] = json!(holder);
        body["HostConfig"]["VolumesFrom"] = json!([self.name]);
        self.nodes.push(name.clone());
        self.engine.run(&name, body).await
    }

    /// Waits for the cluster and reads it. `progress` gets the bytes read so far, which are none until it is operational.
    ///
    /// # Errors
    /// Fails if a node ends for a reason that is not in the backup, such as a lack of memory.
    pub async fn judge(&mut self, progress: &(dyn Fn(u64) + Sync)) -> Result<Rehearsal, NodeError> {
        self.order(&Order::Judge).await?;
        match self.reply(progress).await? {
            Reply::Judged(rehearsal) => Ok(*rehearsal),
            other => Err(self.lost(&format!("answers {other:?}"))),
        }
    }

    /// Leaves the containers running when this is dropped, until somebody stops the holder.
    ///
    /// # Errors
    /// As for [`Self::room`].
    pub async fn keep(&mut self) -> Result<(), NodeError> {
        self.order(&Order::Keep).await?;
        self.reply(&|_| {}).await.map(drop)
    }

    /// Removes the containers and their data. Returns the names of those that are still there.
    pub async fn close(self) -> Vec<String> {
        let mut left = vec![];
        // The volume goes with the holder, if no other container has it any more.
        for name in self.nodes.iter().rev().chain([&self.name]) {
            if !self.engine.remove(name).await {
                left.push(name.clone());
            }
        }
        left
    }

    async fn order(&mut self, order: &Order) -> Result<(), NodeError> {
        let order = serde_json::to_vec(order).map_err(|error| self.lost(&format!("cannot be told: {error}")))?;
        self.frame(&order).await
    }

    async fn frame(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        let sending = async {
            self.orders
                .write_u32(u32::try_from(bytes.len()).map_err(std::io::Error::other)?)
                .await?;
            self.orders.write_all(bytes).await?;
            self.orders.flush().await
        };
        match timeout(SILENCE, sending).await {
            Ok(sent) => sent.map_err(|error| self.lost(&format!("is gone: {error}"))),
            Err(_) => Err(self.lost("takes no more data")),
        }
    }

    async fn reply(&mut self, progress: &(dyn Fn(u64) + Sync)) -> Result<Reply, NodeError> {
        loop {
            let mut line = String::new();
            match timeout(SILENCE, self.replies.read_line(&mut line)).await {
                Err(_) => return Err(self.lost("does not answer")),
                Ok(Err(error)) => return Err(self.lost(&format!("is gone: {error}"))),
                Ok(Ok(0)) => return Err(self.lost("has ended")),
                Ok(Ok(_)) => {}
            }
            match serde_json::from_str(&line).map_err(|error| self.lost(&format!("is not understood: {error}")))? {
                Reply::Read(bytes) => progress(bytes),
                Reply::Failed(error) => return Err(error),
                reply => return Ok(reply),
            }
        }
    }

    fn lost(&self, how: &str) -> NodeError {
        let text = format!("the container {} {how} {}", self.name, (self.complaints)());
        NodeError::new(NodeErrorKind::Agent, text.trim_end()).hint("see the engine's log (journalctl -u docker)")
    }
}

/// What all containers of a rehearsal have in common.
fn body(holder: &str, image: &str) -> Value {
    json!({
        "Image": image,
        // The files have the owners that they had on their nodes.
        "User": "0:0",
        "WorkingDir": "/",
        "Labels": { LABEL: holder },
        "Healthcheck": { "Test": ["NONE"] },
        "HostConfig": {
            "AutoRemove": true,
            "Init": false,
            "SecurityOpt": ["no-new-privileges"],
            // If memory runs out, the kernel ends these before a cluster on the same engine.
            "OomScoreAdj": 800,
        },
    })
}
