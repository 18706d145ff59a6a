//! The members of groups that their coordinator assigns to: consumer (KIP-848), share (KIP-932) and streams groups (KIP-1071).
//!
//! The kafka-protocol crate lacks the requests of the last. All three differ only in fields that kbo does not need, so they are a table.

use Field::{Fixed, List, Nullable, Numbers, Struct, Text, Texts};

use super::{Broker, owned, single, structs};
use crate::client::connection::ClientError;
use crate::client::wire::{Malformed, Reader};

/// How to find the members of a type of group, and to end them.
pub(super) struct Protocol {
    /// Key and version of the request that describes a group.
    describe: (i16, i16),
    /// In its answer: what lies between the group's epochs and its members, and what follows a member's id.
    group: &'static [Field],
    member: &'static [Field],
    /// Key and version of the heartbeat.
    heartbeat: (i16, i16),
    /// Its fields after the member's epoch, each null or unchanged.
    nulls: &'static [u8],
}

/// A field that is skipped.
enum Field {
    Fixed(usize),
    Text,
    Texts,
    Numbers,
    Struct(&'static [Field]),
    Nullable(&'static [Field]),
    List(&'static [Field]),
}

const INT: Field = Fixed(4);
const PARTITIONS: Field = Struct(&[List(&[Fixed(16), Text, Numbers])]);
const PAIRS: Field = List(&[Text, Text]);
const TOPICS: Field = List(&[Text, INT, Fixed(2), PAIRS]);
const TASKS: Field = List(&[Text, Numbers]);
const TASK_OFFSETS: Field = List(&[Text, INT, Fixed(8)]);
const ASSIGNED_TASKS: Field = Struct(&[TASKS, TASKS, TASKS]);

const CONSUMER: Protocol = Protocol {
    describe: (69, 0),
    group: &[Text],
    member: &[Text, Text, INT, Text, Text, Texts, Text, PARTITIONS, PARTITIONS],
    heartbeat: (68, 0),
    nulls: &[0, 0, 255, 255, 255, 255, 0, 0, 0],
};

const SHARE: Protocol = Protocol {
    describe: (77, 1),
    group: &[Text],
    member: &[Text, INT, Text, Text, Texts, PARTITIONS],
    heartbeat: (76, 1),
    nulls: &[0, 0],
};

const STREAMS: Protocol = Protocol {
    describe: (89, 0),
    group: &[Nullable(&[INT, List(&[Text, Texts, Texts, TOPICS, TOPICS])])],
    member: &[
        INT,
        Text,
        Text,
        Text,
        Text,
        INT,
        Text,
        Nullable(&[Text, Fixed(2)]),
        PAIRS,
        TASK_OFFSETS,
        TASK_OFFSETS,
        ASSIGNED_TASKS,
        ASSIGNED_TASKS,
        Fixed(1),
    ],
    heartbeat: (88, 0),
    nulls: &[0, 0, 0, 0, 0, 0, 255, 255, 255, 255, 255, 0, 0, 0, 0, 255, 0, 0, 0, 0],
};

/// The epoch with which a member leaves.
const LEAVING: i32 = -1;

impl Protocol {
    /// By the type that ListGroups tells, in lower case; `None` for a classic group.
    pub(super) fn of(kind: &str) -> Option<&'static Self> {
        match kind {
            "consumer" => Some(&CONSUMER),
            "share" => Some(&SHARE),
            "streams" => Some(&STREAMS),
            _ => None,
        }
    }
}

fn skip(r: &mut Reader<'_>, fields: &[Field]) -> Result<(), Malformed> {
    for field in fields {
        match field {
            Fixed(bytes) => r.skip(*bytes)?,
            Text => _ = r.string()?,
            Texts => _ = r.list(|r| r.string().map(drop))?,
            Numbers => _ = r.list(|r| r.skip(4))?,
            Nullable(_) if r.array()? == [255] => {}
            Struct(fields) | Nullable(fields) => skip(r, fields).and_then(|()| r.tags())?,
            List(fields) => _ = structs(r, |r| skip(r, fields))?,
        }
    }
    Ok(())
}

/// A string in a flexible version.
fn compact(text: &str) -> Vec<u8> {
    let (mut bytes, mut length) = (vec![], text.len() + 1);
    while length > 0x7f {
        bytes.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    bytes.push(length.to_le_bytes()[0]);
    [&bytes, text.as_bytes()].concat()
}

impl Broker {
    /// The ids of a group's members.
    pub(super) fn members(&mut self, protocol: &Protocol, group: &str) -> Result<Vec<String>, ClientError> {
        // A list of one group, without its authorised operations.
        let request = [&[2], &compact(group)[..], &[0]].concat();
        let body = self.connection.call_encoded(protocol.describe, &request)?;
        let r = &mut Reader::new(&body, true);
        r.i32()?;
        let (code, message, members) = single(r, |r| {
            let (code, message) = (r.i16()?, owned(r)?);
            // Its name, its state and two epochs.
            skip(r, &[Text, Text, INT, INT])?;
            skip(r, protocol.group)?;
            let members = structs(r, |r| Ok((owned(r)?, skip(r, protocol.member)?).0))?;
            r.i32().map(|_operations| (code, message, members))
        })?;
        self.check(&format!("the description of {group}"), code, &message)?;
        Ok(members)
    }

    /// Leaves the group in the name of a member. Returns the error code.
    pub(super) fn last_heartbeat(
        &mut self,
        protocol: &Protocol,
        group: &str,
        member: &str,
    ) -> Result<i16, ClientError> {
        let request = [
            &compact(group)[..],
            &compact(member),
            &LEAVING.to_be_bytes(),
            protocol.nulls,
        ]
        .concat();
        let body = self.connection.call_encoded(protocol.heartbeat, &request)?;
        let r = &mut Reader::new(&body, true);
        Ok(r.i32().and_then(|_throttled| r.i16())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_of_any_length_is_read_as_it_was_written() {
        for length in [0, 126, 127, 128, 20_000] {
            let text = "g".repeat(length);
            let bytes = compact(&text);
            assert_eq!(Reader::new(&bytes, true).string(), Ok(Some(&*text)));
        }
    }
}
