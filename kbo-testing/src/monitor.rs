//! A monitor that records events.

use std::sync::Arc;

use kbo_core::ports::monitor::{Monitor, MonitorEvent};
use kbo_core::run::machine::Phase;
use parking_lot::Mutex;

/// Records every event. Clones share the record.
#[derive(Debug, Clone, Default)]
pub struct Recorder(Arc<Mutex<Vec<MonitorEvent>>>);

impl Recorder {
    /// All events so far, in order.
    pub fn events(&self) -> Vec<MonitorEvent> {
        self.0.lock().clone()
    }

    /// The phases that were entered, in order.
    pub fn phases(&self) -> Vec<Phase> {
        let phase = |event| match event {
            MonitorEvent::Phase(phase) => Some(phase),
            _ => None,
        };
        self.events().into_iter().filter_map(phase).collect()
    }

    /// The steps that were started, in order, as the plan prints them.
    pub fn steps(&self) -> Vec<String> {
        let step = |event| match event {
            MonitorEvent::StepStarted { step } => Some(step.to_string()),
            _ => None,
        };
        self.events().into_iter().filter_map(step).collect()
    }
}

impl Monitor for Recorder {
    fn event(&self, event: MonitorEvent) {
        self.0.lock().push(event);
    }
}
