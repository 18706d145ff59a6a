//! What befalls the cluster while its nodes are about to be frozen.

use std::net::TcpStream;

use anyhow::{Context, Result, anyhow};

use crate::e2e::kbo::Ran;
use crate::e2e::nodes::wait_until;
use crate::e2e::{WHOLE, World};

/// What befalls it. The backup may give up then, and must leave the cluster as it was; one that is made must hold as any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Around {
    /// Nothing
    None,
    /// A broker stops in good order
    Stop,
    /// A broker that was down starts
    Start,
    /// A broker is killed
    Kill,
    /// The active controller is killed
    Controller,
    /// Partitions get other leaders, again and again
    Elect,
    /// Topics are made and deleted, again and again
    Topic,
}

impl Around {
    /// As it is told beside the cluster's name.
    pub(super) fn suffix(self) -> &'static str {
        match self {
            Around::None => "",
            Around::Stop => ", a broker stopping",
            Around::Start => ", a broker starting",
            Around::Kill => ", a broker killed",
            Around::Controller => ", the active controller killed",
            Around::Elect => ", leaders changing",
            Around::Topic => ", topics made and deleted",
        }
    }

    /// Makes a backup of the cluster while this befalls it, to its end, and makes the cluster whole again. `topics` are those that
    /// clients work on.
    pub(super) fn back_up(self, world: &World, topics: &[String]) -> Result<Ran> {
        if self == Around::None {
            return world.kbo.run(&["--json", "backup", "--instant"]);
        }
        let lab = &world.lab;
        let node = match self {
            Around::Controller => {
                let quorum = lab.client_run(["quorum"])?;
                let leader = lab.nodes().iter().find(|node| quorum["leader"] == node.id);
                leader.context("the quorum has no leader")?.name.clone()
            }
            _ => world.broker(2),
        };
        let disturb = |how| {
            let topics = topics.iter().map(String::as_str);
            lab.client_begin(["disturb", "--how", how, "--topic"].into_iter().chain(topics))
        };
        // A client takes longer to begin than kbo to come to its freeze.
        let client = match self {
            Around::Elect => Some(disturb("elect")?),
            Around::Topic => Some(disturb("topic")?),
            _ => None,
        };
        if self == Around::Start {
            lab.stop(&node)?;
        }
        let mut running = world
            .kbo
            .spawn(&["--json", "backup", "--instant", "--allow-degraded"])?;
        // What comes now comes after preflight, and within a second of the freeze.
        let is_linking = running.says("phase phase=linking")?;
        let ran = std::thread::scope(|scope| {
            let deed = scope.spawn(|| match self {
                Around::Stop if is_linking => lab.stop(&node),
                Around::Kill | Around::Controller if is_linking => lab.kill(&node),
                Around::Start => lab.start(&node),
                _ => Ok(()),
            });
            let ran = running.end();
            deed.join().map_err(|_| anyhow!("the disturbance panicked"))??;
            ran
        })?;
        if let Some(client) = client {
            client.finish()?;
        }
        lab.start(&node)?;
        lab.wait_ready(WHOLE)?;
        // The brokers are ready without the third controller, but the next preflight is not.
        for controller in lab.nodes().iter().filter(|node| node.role.is_controller()) {
            wait_until("a controller listens", WHOLE, || {
                Ok(TcpStream::connect((controller.ip.as_str(), 9093)).is_ok())
            })?;
        }
        Ok(ran)
    }
}
