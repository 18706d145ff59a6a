//! The proof for a Kafka that has one broker.

use super::{AT_ONCE, Comparison, Expectation, Served};
use crate::ports::node::{NodeError, NodeErrorKind};
use crate::ports::serving::{ServingAnswer, ServingRequest};
use crate::text::some_of;

impl Expectation {
    /// Asks the only broker once for all topics and groups. The error says what it does not serve, which may change while it starts.
    pub fn served_by(
        &self,
        ask: impl Fn(ServingRequest) -> Result<ServingAnswer, NodeError>,
    ) -> Result<Served, NodeError> {
        let unproven = |why| NodeError::new(NodeErrorKind::State, why);
        let mut comparison = Comparison::new(self);
        for asked in comparison.open().chunks(AT_ONCE) {
            if let ServingAnswer::Topics(told) = ask(ServingRequest::Topics(asked.to_vec()))? {
                comparison.answer(asked, &told);
            }
        }
        let mut served = comparison.served(None);
        let mut faults = [comparison.faults(), std::mem::take(&mut served.unproven)].concat();
        faults.extend(comparison.deleted.into_values().flatten());
        if !faults.is_empty() {
            return Err(unproven(some_of(&faults)));
        }
        let mut states = match ask(ServingRequest::Groups(self.groups.keys().cloned().collect()))? {
            ServingAnswer::Groups(states) => states,
            other => return Err(unproven(format!("unexpected answer {other:?}"))),
        };
        served.groups = self.groups.len();
        let fault = self
            .groups
            .keys()
            .find_map(|name| self.fault_of_group(name, states.remove(name)));
        fault.map_or(Ok(served), |fault| Err(unproven(format!("the group {fault}"))))
    }
}
