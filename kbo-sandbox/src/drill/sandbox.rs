//! The containers of a rehearsal, as the central machine sees them.

use std::path::Path;

use kbo_core::ids::NodeName;
use kbo_core::ports::node::{NodeError, NodeErrorKind, StageRequest};
use kbo_core::rehearsal::Rehearsal;
use kbo_core::run::cancel::{Cancel, Urgency};
use kbo_transport::carriers::docker::Throwaway;
use serde_json::{Value, json};

use super::{HOST, Line, Order, Prepared, ROOT, Room, Subject, home};

/// Label of all containers of a rehearsal. Its value is the name of the one that holds the others.
pub const LABEL: &str = "kbo.drill";

/// The containers of one rehearsal. They end when this is dropped or kbo dies, unless they are kept.
pub struct Sandbox {
    engine: Throwaway,
    name: String,
    nodes: Vec<String>,
    line: Line,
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
        kbo_transport::random(&mut random).map_err(|error| NodeError::new(NodeErrorKind::Agent, error.to_string()))?;
        let name = format!("kbo-drill-{}", hex::encode(random));
        let mut body = body((LABEL, &name), images.first().map_or("", String::as_str));
        body["Hostname"] = json!(HOST);
        body["Volumes"] = json!({ ROOT: {} });
        body["HostConfig"]["NetworkMode"] = json!("none");
        // For the addresses of a dynamic quorum. It applies to the container's own loopback interface alone.
        body["HostConfig"]["CapAdd"] = json!(["NET_ADMIN"]);
        body["HostConfig"]["LogConfig"] = json!({ "Type": "none" });
        let pipe = engine.run_program(&name, body, program, "drill-agent").await?;
        Ok(Self {
            engine,
            line: Line::new(name.clone(), pipe),
            name,
            nodes: vec![],
        })
    }

    /// The name of the holder. Those of the nodes' containers begin with it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What the machine has left.
    ///
    /// # Errors
    /// Fails if the holder does not answer. So do all other methods.
    pub async fn room(&mut self) -> Result<Room, NodeError> {
        self.line.ask(Order::Room, &|_| {}).await
    }

    /// Begins to unpack an archive. Its bytes follow with [`Self::write`], and [`Self::unpacked`] ends it.
    ///
    /// # Errors
    /// As for [`Self::room`].
    pub async fn unpack(&mut self, node: &NodeName, request: StageRequest) -> Result<(), NodeError> {
        self.line.unpack(node, request).await
    }

    /// The next bytes of the archive.
    ///
    /// # Errors
    /// As for [`Self::room`].
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), NodeError> {
        self.line.write(bytes).await
    }

    /// Waits until the archive is unpacked and verified.
    ///
    /// # Errors
    /// [`NodeErrorKind::Damaged`] if it is not what the manifest says.
    pub async fn unpacked(&mut self) -> Result<(), NodeError> {
        self.line.unpacked().await
    }

    /// Has the segments read and the nodes configured. `progress` gets the bytes read so far.
    ///
    /// # Errors
    /// Fails if a node cannot be configured.
    pub async fn prepare(&mut self, subject: Subject, progress: &(dyn Fn(u64) + Sync)) -> Result<Prepared, NodeError> {
        self.line.ask(Order::Prepare(Box::new(subject)), progress).await
    }

    /// Starts a node in an image that [`Self::open`] was given.
    ///
    /// # Errors
    /// Fails if the engine cannot start its container.
    pub async fn start(&mut self, node: &NodeName, image: &str) -> Result<(), NodeError> {
        let (name, holder) = (format!("{}-{node}", self.name), format!("container:{}", self.name));
        let mut body = body((LABEL, &self.name), image);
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
        self.line.ask(Order::Judge, progress).await
    }

    /// Leaves the containers running when this is dropped, until somebody stops the holder.
    ///
    /// # Errors
    /// As for [`Self::room`].
    pub async fn keep(&mut self) -> Result<(), NodeError> {
        self.line.ask(Order::Keep, &|_| {}).await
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

    pub fn line(&mut self) -> &mut Line {
        &mut self.line
    }
}

/// What all containers of rehearsals and branches have in common.
pub(crate) fn body((label, value): (&str, &str), image: &str) -> Value {
    json!({
        "Image": image,
        // The files have the owners that they had on their nodes.
        "User": "0:0",
        "WorkingDir": "/",
        "Labels": { label: value },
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
