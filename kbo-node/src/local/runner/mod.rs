//! What runs the node's Kafka: a container engine, systemd or Kubernetes.

pub(crate) mod container;
pub(crate) mod engine;
pub(crate) mod engine_socket;
pub(crate) mod exit;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod pod;
pub(crate) mod processes;
pub(crate) mod service;
pub(crate) mod stopping;
