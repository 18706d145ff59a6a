//! What a run asks of a node to prove that Kafka serves a restore, and to keep Kafka from deleting it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::topics::Committed;

/// A request about what Kafka serves. Each can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ServingRequest {
    /// Reads [`NodeSettings`] from the node's files. This needs no credentials, and Kafka may be down.
    Settings,
    /// Sets `retention.ms` of topics, and leaves their other settings alone.
    Retain {
        /// A controller takes this before any broker runs.
        at: Recipient,
        /// The values by topic. `None` leaves the topic to the brokers' default.
        values: BTreeMap<String, Option<i64>>,
        /// Only check that kbo is allowed to.
        dry_run: bool,
    },
    /// Uses up producer ids until the next one is at least this. With 0 it only checks that kbo is allowed to.
    SkipProducerIds {
        /// A controller moves the cluster's counter, a broker uses up its own block.
        at: Recipient,
        /// The lowest id that may be issued afterwards.
        floor: i64,
    },
    /// Reads the ids of topics from the broker, and the offsets of the partitions that it leads.
    Topics(Vec<String>),
    /// Reads the offsets of those of the groups that the broker coordinates.
    Groups(Vec<String>),
    /// Commits offsets again, so that they last for another period. Offsets that a group has changed are left alone.
    Renew {
        /// The offsets by group.
        groups: BTreeMap<String, Vec<Committed>>,
        /// The period, in milliseconds.
        period_ms: i64,
    },
}

/// The part of a node's Kafka that gets a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Recipient {
    /// Its controller. Only the active one answers.
    Controller,
    /// Its broker.
    Broker,
}

/// The answer to a [`ServingRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ServingAnswer {
    /// No answer now, for this reason. Try again, or ask another node.
    NotYet(String),
    /// What the node's files say.
    Settings(NodeSettings),
    /// The retention is set, except of these topics, each with the reason.
    Retained(BTreeMap<String, String>),
    /// The producer ids are skipped, beginning with this one.
    Skipped(i64),
    /// The topics by name. Those that the broker does not know are left out.
    Topics(BTreeMap<String, LiveTopic>),
    /// The groups by name. Those that the broker does not coordinate, or not yet, are left out.
    Groups(BTreeMap<String, GroupState>),
}

/// What decides when Kafka deletes records and offsets, and which producer ids it issues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeSettings {
    /// `retention.ms`, `cleanup.policy` and `offsets.retention.minutes` of its broker, as far as they are set.
    pub defaults: BTreeMap<String, String>,
    /// The last offset of its metadata log, from which the other fields are.
    pub metadata_end: i64,
    /// `retention.ms` of the topics that have their own.
    pub retentions: BTreeMap<String, i64>,
    /// The first producer id that no broker has been given.
    pub next_producer_id: i64,
}

/// A topic as a broker serves it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LiveTopic {
    /// The broker does not tell, for this reason.
    Denied(String),
    /// The broker knows it.
    Known {
        /// Its id, as Kafka prints it.
        id: String,
        /// For each partition that the broker leads and serves: its first offset, its high watermark and the end of its log.
        led: BTreeMap<i32, [i64; 3]>,
    },
}

/// A group as its coordinator has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GroupState {
    /// The coordinator does not tell or does not take its offsets, for this reason.
    Denied(String),
    /// Its offsets, by topic and partition.
    Offsets(BTreeMap<String, BTreeMap<i32, i64>>),
    /// It cannot be renewed while it has members, and gets no new period when they leave (KIP-848).
    Busy,
}
