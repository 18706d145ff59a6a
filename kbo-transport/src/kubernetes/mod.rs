//! What the carrier, the runner and the survey of pods share.
//!
//! The central machine asks Kubernetes through [`Kubectl`], which knows the user's logins. Kafka's image has no kubectl, so an agent
//! uses `Api` with the token of its pod. Both look into Kafka's container through a `Shell`.

mod api;
mod job_spec;
mod kubectl;
mod objects;
mod rights;
mod shell;

pub use api::{Api, TOKEN};
pub use job_spec::{CACHED_PROGRAM, HOME, ID_PREFIX, JobSpec, Sign};
pub use kubectl::Kubectl;
pub(crate) use kubectl::cause_of;
pub use objects::{ENDED, FINALIZER, PodObject, StatefulSet, items, release_command, text};
pub use rights::{Need, Right, role};
pub use shell::{Server, Shell};
