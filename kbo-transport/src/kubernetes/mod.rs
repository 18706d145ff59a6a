//! What the carrier, the runner and the survey of pods share.
//!
//! The central machine asks Kubernetes through [`Kubectl`], which knows the user's logins. Kafka's image has no kubectl, so an agent
//! uses `Api` with the token of its pod. Both look into Kafka's container through a `Shell`.

mod api;
mod charter;
mod kubectl;
mod objects;
mod rights;
mod shell;

pub(crate) use api::{Api, TOKEN};
pub(crate) use charter::{CACHED_PROGRAM, Charter, HOME, ID_PREFIX, Sign};
pub use kubectl::Kubectl;
pub(crate) use objects::{ENDED, FINALIZER, PodObject, StatefulSet, items, release_command, text};
pub use rights::role;
pub(crate) use rights::{Need, Right};
pub(crate) use shell::{Server, Shell};
