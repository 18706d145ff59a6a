//! A connection: the client's side, and the agent at the other end.

use std::any::Any;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kbo_core::agent::{Agent, AgentTimes, Leases, Standing};
use kbo_core::ids::NodeName;
use kbo_core::ports::clock::Clock;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::lease_store::MemoryLeaseStore;
use super::stage::Stage;
use crate::FakeHost;

/// The agent of a simulated node: the real code with an in-memory node.
pub(super) type SimAgent = Agent<FakeHost>;

/// A request to an agent, which also returns the answer.
pub(super) type Job = Box<dyn for<'a> FnOnce(&'a mut SimAgent) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>> + Send>;

enum Frame {
    Request(Job),
    Goodbye(oneshot::Sender<()>),
}

/// Time without a message after which either end considers the other one gone.
pub(super) const SILENCE: Duration = Duration::from_secs(60);

/// Time that a carrier takes to start an agent.
const CONNECTING: Duration = Duration::from_millis(50);

/// The wire between client and agent.
pub(super) struct Wire {
    is_broken: AtomicBool,
    breaks: Notify,
    /// Whether the wire silently drops everything.
    is_mute: AtomicBool,
    /// Answers that never arrive.
    lost: Mutex<Vec<Box<dyn Any + Send>>>,
}

impl Wire {
    /// Interrupts the connection, which both ends notice immediately.
    pub(super) fn cut(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
        self.breaks.notify_waiters();
    }

    /// Drops everything from now on. The ends notice after a period of silence.
    pub(super) fn mute(self: &Arc<Self>, stage: &Arc<Stage>) {
        self.is_mute.store(true, Ordering::Relaxed);
        let (wire, clock) = (Arc::clone(self), stage.clock());
        stage.tasks.spawn(stage.nature(), async move {
            clock.sleep(SILENCE).await;
            wire.cut();
        });
    }

    fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    pub(super) async fn breaks(&self) {
        let mut breaks = pin!(self.breaks.notified());
        breaks.as_mut().enable();
        if !self.is_broken() {
            breaks.await;
        }
    }

    fn keep(&self, answer: impl Any + Send) {
        self.lost.lock().push(Box::new(answer));
    }
}

/// The client's end. When it is dropped, the client disappears.
pub(super) struct Connection {
    frames: mpsc::UnboundedSender<Frame>,
    pub(super) wire: Arc<Wire>,
}

/// The connection was lost.
pub(super) struct Lost;

impl Connection {
    /// Starts an agent and opens a connection to it.
    pub(super) async fn open(stage: &Arc<Stage>, node: &NodeName, standing: Standing) -> Result<Self, NodeError> {
        stage.clock().sleep(CONNECTING).await;
        if stage.is_away(node) {
            let text = format!("{node} cannot be reached");
            return Err(NodeError::new(NodeErrorKind::Unreachable, text).hint("is the machine on?"));
        }
        let (frames, received) = mpsc::unbounded_channel();
        let wire = Arc::new(Wire {
            is_broken: AtomicBool::new(false),
            breaks: Notify::new(),
            is_mute: AtomicBool::new(false),
            lost: Mutex::default(),
        });
        let (opened, begun) = oneshot::channel();
        stage.connected(node, &wire);
        let agent = serve(
            Arc::clone(stage),
            node.clone(),
            standing,
            Arc::clone(&wire),
            received,
            opened,
        );
        stage.tasks.spawn(stage.group_of(node), agent);
        let connection = Self { frames, wire };
        match connection.answer(begun).await {
            Ok(begun) => begun.map(|()| connection),
            Err(Lost) => Err(lost(node)),
        }
    }

    pub(super) fn is_good(&self) -> bool {
        !self.wire.is_broken()
    }

    /// Sends a request, and waits for the answer on `answered`.
    pub(super) async fn request<T>(&self, job: Job, answered: oneshot::Receiver<T>) -> Result<T, Lost> {
        self.send(Frame::Request(job))?;
        self.answer(answered).await
    }

    pub(super) async fn goodbye(&self) -> Result<(), Lost> {
        let (said, heard) = oneshot::channel();
        self.send(Frame::Goodbye(said))?;
        self.answer(heard).await
    }

    fn send(&self, frame: Frame) -> Result<(), Lost> {
        if self.wire.is_mute.load(Ordering::Relaxed) {
            match frame {
                Frame::Request(job) => self.wire.keep(job),
                Frame::Goodbye(said) => self.wire.keep(said),
            }
            return Ok(());
        }
        self.frames.send(frame).map_err(|_| Lost)
    }

    async fn answer<T>(&self, answered: oneshot::Receiver<T>) -> Result<T, Lost> {
        tokio::select! {
            biased;
            answer = answered => answer.map_err(|_| Lost),
            () = self.wire.breaks() => Err(Lost),
        }
    }
}

impl Wire {
    /// Sends an answer back, unless the wire drops it.
    pub(super) fn answers<T: Send + 'static>(&self, to: oneshot::Sender<T>, answer: T) {
        match self.is_mute.load(Ordering::Relaxed) {
            true => self.keep((to, answer)),
            false => drop(to.send(answer)),
        }
    }
}

pub(super) fn lost(node: &NodeName) -> NodeError {
    NodeError::new(NodeErrorKind::Unreachable, format!("the agent on {node} was lost"))
}

/// The life of an agent from start to end.
async fn serve(
    stage: Arc<Stage>,
    node: NodeName,
    standing: Standing,
    wire: Arc<Wire>,
    mut frames: mpsc::UnboundedReceiver<Frame>,
    opened: oneshot::Sender<Result<(), NodeError>>,
) {
    let clock = Arc::new(stage.clock());
    let lease_store = MemoryLeaseStore::new(stage.board(&node), stage.cluster.clone(), node.clone());
    let holder = stage.new_holder();
    let leases = Leases::new(Box::new(lease_store), holder.clone(), clock.clone());
    let host = stage.host(&node, holder);
    let alone = Arc::clone(&host.alone);
    let mut agent = Agent::new(host, leases, standing, AgentTimes::default(), clock);
    let begun = agent.come_again().await;
    let is_open = begun.is_ok();
    wire.answers(opened, begun);
    if !is_open {
        return;
    }
    loop {
        let frame = tokio::select! {
            biased;
            frame = frames.recv() => frame,
            () = wire.breaks() => None,
        };
        match frame {
            Some(Frame::Request(job)) => job(&mut agent).await,
            Some(Frame::Goodbye(said)) => {
                agent.goodbye();
                return wire.answers(said, ());
            }
            None => {
                stage.say(format_args!("{node}: the agent has lost its client"));
                alone.store(true, Ordering::Relaxed);
                return agent.vanished().await;
            }
        }
    }
}
