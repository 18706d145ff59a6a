//! What systemd knows of a container. The central machine asks it too, for a local engine whose agent cannot.

pub mod systemctl;
pub mod unit;
