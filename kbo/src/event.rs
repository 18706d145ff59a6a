//! Events for the embedding program.

use std::sync::Arc;
use std::time::Duration;

use kbo_core::ids::NodeName;
use kbo_core::ports::monitor::{Monitor, MonitorEvent};
use kbo_core::ports::node::LeftUndone;

use crate::error::Error;
use crate::runs::recovery::Recovery;

/// What happens while a cluster is locked, recovered and worked on. The variants are in the order in which they
/// occur.
///
/// ```
/// use kbo::Event;
/// use kbo::prelude::MonitorEvent;
///
/// fn watch(event: Event) {
///     match event {
///         Event::Run(MonitorEvent::Phase(phase)) => println!("{phase}"),
///         Event::Run(MonitorEvent::Warning { message, .. }) => println!("warning: {message}"),
///         Event::Recovering => println!("undoing a dead run"),
///         _ => {}
///     }
/// }
/// # watch(Event::Recovering);
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// This run waits for the lock that another one holds, or for a Kafka that is starting.
    Waiting {
        /// The longest time to wait.
        limit: Duration,
        /// What is in the way, as an error.
        why: Error,
    },
    /// Dead runs are being undone. Nodes may stop and start.
    Recovering,
    /// The undo of dead runs has ended, successfully or not.
    Recovered(Arc<Recovery>),
    /// Dead runs could not be undone completely. The session begins nevertheless, because it is for a restore.
    NotRecovered,
    /// A node had to undo a dead run of another store, or of a store that is lost.
    Settled {
        /// The node that undid it.
        node: NodeName,
        /// The run, its owner and the result.
        left: LeftUndone,
    },
    /// Progress of a run, or of the checks before it.
    Run(MonitorEvent),
    /// Something outside a run is wrong, and the work goes on.
    Warning(String),
    /// A confirmed restore is planned again, because of this change to a container.
    Replanning(String),
    /// The `before` hooks of a restore run next, if there are any. They may print to the terminal.
    BeforeHooks,
    /// The `before` hooks of a restore of topics have run, and their clients have this long to leave.
    AwaitingClients(Duration),
    /// A query outside a run begins, with this title; `None` when it has ended.
    Query(Option<String>),
}

/// Receives the events, often and from several threads.
pub(crate) type Watch = Arc<dyn Fn(Event) + Send + Sync>;

/// Forwards the events of a run.
pub(crate) struct Watched(pub(crate) Watch);

impl Monitor for Watched {
    fn event(&self, event: MonitorEvent) {
        (self.0)(Event::Run(event));
    }
}

/// Turns errors into warnings, for reports that go on without what cannot be read.
pub(crate) trait OrWarn<T> {
    /// `what` precedes the error's own text and its causes.
    fn or_warn(self, warnings: &mut Vec<String>, what: &str) -> Option<T>;
}

impl<T, E: std::error::Error> OrWarn<T> for Result<T, E> {
    fn or_warn(self, warnings: &mut Vec<String>, what: &str) -> Option<T> {
        let warn = |error| warnings.push(format!("{what}: {}", kbo_core::run::report::chain(&error)));
        self.map_err(warn).ok()
    }
}
