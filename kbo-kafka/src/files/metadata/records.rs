//! Applies single metadata records to an image. Only the few kinds that matter are parsed; all others are skipped.

use kbo_core::topics::Acl;
use sha2::Digest;

use super::{Broker, Endpoint, Image, MOST, Partition, Topic, Uuid};
use crate::files::encoding::read_unsigned;

/// The kinds of resources that have settings.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;

/// Why a record or a response could not be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// Reads values from the front of a byte slice.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub fn take(&mut self, n: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.0.split_at_checked(n).ok_or(Malformed("it ends too early"))?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let mut out = [0; N];
        out.copy_from_slice(self.take(N)?);
        Ok(out)
    }

    pub fn i8(&mut self) -> Result<i8, Malformed> {
        Ok(i8::from_be_bytes(self.array()?))
    }

    pub fn i16(&mut self) -> Result<i16, Malformed> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    pub fn i32(&mut self) -> Result<i32, Malformed> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    pub fn i64(&mut self) -> Result<i64, Malformed> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    fn uuid(&mut self) -> Result<Uuid, Malformed> {
        self.array()
    }

    #[inline]
    fn unsigned(&mut self) -> Result<u64, Malformed> {
        read_unsigned(10, || Ok(self.take(1)?[0]))?.ok_or(Malformed("a number is too long"))
    }

    /// ZigZag-encoded, as in record batches.
    #[inline]
    pub fn signed(&mut self) -> Result<i64, Malformed> {
        let value = self.unsigned()?;
        Ok((value >> 1).cast_signed() ^ -((value & 1).cast_signed()))
    }

    /// A length that may be null, as in compact strings and arrays.
    pub fn length(&mut self) -> Result<Option<usize>, Malformed> {
        let length = usize::try_from(self.unsigned()?).map_err(|_| Malformed("a length is too large"))?;
        Ok(length.checked_sub(1))
    }

    pub fn text(&mut self) -> Result<&'a str, Malformed> {
        Ok(self.text_or_null()?.unwrap_or_default())
    }

    fn text_or_null(&mut self) -> Result<Option<&'a str>, Malformed> {
        self.length()?.map(|length| utf8(self.take(length)?)).transpose()
    }

    /// A text with its length in two bytes, as in messages without tagged fields. Null becomes an empty text.
    pub fn short_text(&mut self) -> Result<&'a str, Malformed> {
        let length = usize::try_from(self.i16()?).unwrap_or(0);
        utf8(self.take(length)?)
    }

    /// A list whose elements take at least `width` bytes each. Null becomes an empty list.
    pub fn list<T>(
        &mut self,
        width: usize,
        element: fn(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let length = self.length()?.unwrap_or(0);
        if length.saturating_mul(width) > self.0.len() {
            return Err(Malformed("a list is longer than its record"));
        }
        (0..length).map(|_| element(self)).collect()
    }

    pub(super) fn endpoint(&mut self) -> Result<Endpoint, Malformed> {
        Ok(Endpoint {
            listener: self.text()?.to_owned(),
            host: self.text()?.to_owned(),
            port: self.i16()?.cast_unsigned(),
        })
    }

    fn ids(&mut self) -> Result<Vec<i32>, Malformed> {
        self.list(4, Reader::i32)
    }

    fn uuids(&mut self) -> Result<Vec<Uuid>, Malformed> {
        self.list(16, Reader::uuid)
    }

    /// Calls `field` with the tag and content of each tagged field.
    pub fn tags(
        &mut self,
        mut field: impl FnMut(u64, &mut Reader<'a>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        for _ in 0..self.unsigned()? {
            let tag = self.unsigned()?;
            let size = usize::try_from(self.unsigned()?).map_err(|_| Malformed("a field is too long"))?;
            field(tag, &mut Reader(self.take(size)?))?;
        }
        Ok(())
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, Malformed> {
    std::str::from_utf8(bytes).map_err(|_| Malformed("a text is not UTF-8"))
}

/// What a record means for the records after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    None,
    /// A transaction begins.
    Begin,
    /// The transaction is committed.
    End,
    /// The transaction is discarded.
    Abort,
}

/// A later version may have a field between those that are read here.
pub(super) const TOO_NEW: Malformed = Malformed("a record has a version from a Kafka after 4.4: use a newer kbo");

/// The newest version in Kafka 4.4 of each kind of record that matters; `None` for a kind that is skipped.
fn newest_version(key: u64) -> Option<u64> {
    match key {
        0 => Some(4),
        17 => Some(3),
        3 | 5 => Some(2),
        1 | 2 | 4 | 7..=9 | 11 | 12 | 15 | 18 | 19 | 22..=25 => Some(0),
        _ => None,
    }
}

/// The id of a topic, and the number of one of its partitions.
pub(super) type PartitionId = (Uuid, i32);

/// The partition that the value of a record creates or changes, and whether it creates it.
pub(super) fn subject(value: &[u8]) -> Result<Option<(PartitionId, bool)>, Malformed> {
    let mut r = Reader(value);
    let (_frame, key @ (3 | 5), _version) = (r.unsigned()?, r.unsigned()?, r.unsigned()?) else {
        return Ok(None);
    };
    let number = r.i32()?;
    Ok(Some(((r.uuid()?, number), key == 3)))
}

/// Applies the value of a record, written at `time`, to the image.
pub(super) fn apply(image: &mut Image, value: &[u8], time: i64) -> Result<Mark, Malformed> {
    let mut r = Reader(value);
    if r.unsigned()? != 1 {
        return Err(Malformed("its frame version is not supported"));
    }
    let (key, version) = (r.unsigned()?, r.unsigned()?);
    if newest_version(key).is_some_and(|newest| version > newest) {
        return Err(TOO_NEW);
    }
    // No Kafka has another version of these records yet. One of quotas must not keep a backup from being made.
    if version == 0 {
        image.verbatim.note(key, r.0, value)?;
    }
    match key {
        0 => register(image, &mut r, version)?,
        1 => drop(image.brokers.remove(&r.i32()?)),
        2 => {
            let name = r.text()?.to_owned();
            let id = r.uuid()?;
            bounded(image.topics.len())?;
            let partitions = std::collections::BTreeMap::new();
            image.topics.insert(id, Topic { name, partitions });
        }
        3 => partition(image, &mut r, version, time)?,
        4 => setting(image, &mut r)?,
        5 => change(image, &mut r, time)?,
        // How Kafka before 3.3 recorded fencing and unfencing.
        7 | 8 => {
            let fenced = key == 7;
            if let Some(broker) = image.brokers.get_mut(&r.i32()?) {
                broker.fenced = fenced;
            }
        }
        9 => {
            if let Some(topic) = image.topics.remove(&r.uuid()?) {
                image.configs.remove(&topic.name);
            }
        }
        11 => user(image, &mut r)?,
        12 => {
            let name = r.text()?.to_owned();
            let level = r.i16()?;
            bounded(image.features.len())?;
            image.features.insert(name, level);
        }
        15 => {
            // Skip the broker that has got the last block, and its epoch.
            r.take(4 + 8)?;
            image.next_producer_id = r.i64()?;
        }
        17 => registration(image, &mut r)?,
        18 => acl(image, &mut r)?,
        19 => drop(image.acls.remove(&r.uuid()?)),
        22 => {
            let (name, mechanism) = (r.text()?, mechanism(r.i8()?));
            if let Some(mechanisms) = image.users.get_mut(name) {
                mechanisms.remove(&mechanism);
                if mechanisms.is_empty() {
                    image.users.remove(name);
                }
            }
        }
        23 => return Ok(Mark::Begin),
        24 => return Ok(Mark::End),
        25 => return Ok(Mark::Abort),
        // No backup depends on it, so a later version is passed over.
        27 if version == 0 => {
            let id = r.i32()?;
            // Its incarnation, and whether it is ready for a migration from ZooKeeper.
            r.take(16 + 1)?;
            listeners(&mut r)?;
            supported(image, id, &mut r)?;
        }
        _ => {}
    }
    Ok(Mark::None)
}

pub(super) fn bounded(count: usize) -> Result<(), Malformed> {
    if count < MOST {
        return Ok(());
    }
    Err(Malformed("it has more entries than any cluster"))
}

fn listeners(r: &mut Reader<'_>) -> Result<Vec<Endpoint>, Malformed> {
    r.list(6, |r| {
        let endpoint = r.endpoint()?;
        r.take(2)?;
        r.tags(|_, _| Ok(()))?;
        Ok(endpoint)
    })
}

/// Reads the features in the registration of a broker or a controller.
fn supported(image: &mut Image, id: i32, r: &mut Reader<'_>) -> Result<Vec<(String, i16, i16)>, Malformed> {
    let features = r.list(6, |r| {
        let feature = (r.text()?.to_owned(), r.i16()?, r.i16()?);
        r.tags(|_, _| Ok(()))?;
        Ok(feature)
    })?;
    bounded(image.supported.len())?;
    let ranges = features.iter().map(|(name, low, high)| (name.clone(), (*low, *high)));
    image.supported.insert(id, ranges.collect());
    Ok(features)
}

fn register(image: &mut Image, r: &mut Reader<'_>, version: u64) -> Result<(), Malformed> {
    let id = r.i32()?;
    if version >= 2 {
        r.i8()?;
    }
    let (_incarnation, epoch) = (r.uuid()?, r.i64()?);
    let endpoints = listeners(r)?;
    let features = supported(image, id, r)?;
    r.text()?;
    let mut broker = Broker {
        fenced: r.i8()? != 0,
        epoch,
        log_dirs: Vec::new(),
        endpoints,
        features,
    };
    if version >= 1 {
        r.i8()?;
    }
    r.tags(|tag, field| {
        if tag == 0 {
            broker.log_dirs = field.uuids()?;
        }
        Ok(())
    })?;
    bounded(image.brokers.len())?;
    image.brokers.insert(id, broker);
    Ok(())
}

fn registration(image: &mut Image, r: &mut Reader<'_>) -> Result<(), Malformed> {
    let id = r.i32()?;
    r.take(8)?;
    let Some(broker) = image.brokers.get_mut(&id) else {
        return Ok(());
    };
    r.tags(|tag, field| {
        match tag {
            // 1 fences the broker, -1 unfences it.
            0 => match field.i8()? {
                1 => broker.fenced = true,
                -1 => broker.fenced = false,
                _ => {}
            },
            2 => {
                let log_dirs = field.uuids()?;
                if !log_dirs.is_empty() {
                    broker.log_dirs = log_dirs;
                }
            }
            _ => {}
        }
        Ok(())
    })
}

fn partition(image: &mut Image, r: &mut Reader<'_>, version: u64, time: i64) -> Result<(), Malformed> {
    let number = r.i32()?;
    let topic = r.uuid()?;
    let (replicas, isr) = (r.ids()?, r.ids()?);
    let (_removing, _adding) = (r.ids()?, r.ids()?);
    let (leader, epoch, _partition_epoch) = (r.i32()?, r.i32()?, r.i32()?);
    let directories = if version >= 1 { r.uuids()? } else { Vec::new() };
    let mut eligible = Vec::new();
    r.tags(|tag, field| {
        if tag == 1 {
            eligible = field.ids()?;
        }
        Ok(())
    })?;
    let Some(topic) = image.topics.get_mut(&topic) else {
        return Err(Malformed("it refers to an unknown topic"));
    };
    bounded(topic.partitions.len())?;
    let partition = Partition {
        replicas,
        isr,
        eligible,
        leader,
        epoch,
        directories,
        since: time,
    };
    topic.partitions.insert(number, partition);
    Ok(())
}

/// A setting of a topic or of all brokers. Settings of single brokers are skipped: Kafka has them for tests only.
fn setting(image: &mut Image, r: &mut Reader<'_>) -> Result<(), Malformed> {
    /// What topics take over from the brokers.
    const NEEDED: [&str; 5] = [
        "unclean.leader.election.enable",
        "min.insync.replicas",
        "log.preallocate",
        "log.retention.ms",
        "log.cleanup.policy",
    ];
    let (kind, name, key, value) = (r.i8()?, r.text()?, r.text()?, r.text_or_null()?);
    if !(kind == TOPIC || kind == BROKER && name.is_empty() && NEEDED.contains(&key)) {
        return Ok(());
    }
    bounded(image.configs.len())?;
    let config = image.configs.entry(name.to_owned()).or_default();
    match value {
        Some(value) => {
            bounded(config.len())?;
            config.insert(key.to_owned(), value.to_owned());
        }
        // The setting was deleted.
        None => drop(config.remove(key)),
    }
    if config.is_empty() {
        image.configs.remove(name);
    }
    Ok(())
}

fn acl(image: &mut Image, r: &mut Reader<'_>) -> Result<(), Malformed> {
    /// `ResourceType`, `PatternType`, `AclOperation` and `AclPermissionType` of Kafka 4.1, by their codes.
    const RESOURCES: [&str; 8] = [
        "",
        "any",
        "topic",
        "group",
        "cluster",
        "transactional-id",
        "delegation-token",
        "user",
    ];
    const PATTERNS: [&str; 5] = ["", "any", "match", "literal", "prefixed"];
    #[rustfmt::skip]
    const OPERATIONS: [&str; 16] = [
        "", "any", "all", "read", "write", "create", "delete", "alter", "describe", "cluster-action", "describe-configs", "alter-configs",
        "idempotent-write", "create-tokens", "describe-tokens", "two-phase-commit",
    ];
    const PERMISSIONS: [&str; 4] = ["", "any", "deny", "allow"];
    let named = |names: &[&str], code: i8| {
        let name = usize::try_from(code).ok().and_then(|code| names.get(code));
        name.filter(|name| !name.is_empty())
            .map_or_else(|| code.to_string(), |name| (*name).to_owned())
    };
    let id = r.uuid()?;
    let acl = Acl {
        resource: named(&RESOURCES, r.i8()?),
        name: r.text()?.to_owned(),
        pattern: named(&PATTERNS, r.i8()?),
        principal: r.text()?.to_owned(),
        host: r.text()?.to_owned(),
        operation: named(&OPERATIONS, r.i8()?),
        permission: named(&PERMISSIONS, r.i8()?),
    };
    bounded(image.acls.len())?;
    image.acls.insert(id, acl);
    Ok(())
}

/// The SCRAM credentials of a user. Only the salt's hash is kept: it is another one whenever the password is set.
fn user(image: &mut Image, r: &mut Reader<'_>) -> Result<(), Malformed> {
    let (name, mechanism) = (r.text()?, mechanism(r.i8()?));
    let length = r.length()?.unwrap_or(0);
    let salt = sha2::Sha256::digest(r.take(length)?);
    bounded(image.users.len())?;
    let mechanisms = image.users.entry(name.to_owned()).or_default();
    mechanisms.insert(mechanism, hex::encode(&salt[..8]));
    Ok(())
}

fn mechanism(code: i8) -> String {
    match code {
        1 => "SCRAM-SHA-256".to_owned(),
        2 => "SCRAM-SHA-512".to_owned(),
        other => format!("mechanism {other}"),
    }
}

fn change(image: &mut Image, r: &mut Reader<'_>, time: i64) -> Result<(), Malformed> {
    let number = r.i32()?;
    let topic = r.uuid()?;
    let topic = image.topics.get_mut(&topic);
    let Some(partition) = topic.and_then(|topic| topic.partitions.get_mut(&number)) else {
        return Err(Malformed("it refers to an unknown partition"));
    };
    r.tags(|tag, field| {
        match tag {
            0 => partition.isr = field.ids()?,
            // With each leader named there, also the same one again, an epoch begins.
            1 => {
                partition.leader = field.i32()?;
                partition.epoch = partition.epoch.saturating_add(1);
            }
            2 => {
                let replicas = field.ids()?;
                if replicas != partition.replicas {
                    partition.since = time;
                }
                partition.replicas = replicas;
            }
            6 => partition.eligible = field.ids()?,
            8 => partition.directories = field.uuids()?,
            _ => {}
        }
        Ok(())
    })
}
