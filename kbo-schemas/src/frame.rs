//! How a key or a value names its schema: by a prefix of a zero byte and an id, or in a header, which may also have a one and a GUID.

use kbo_kafka::files::metadata::Reader;
use kbo_kafka::files::records::Record;
use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Key,
    Value,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    pub fn of<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        match self {
            Self::Key => record.key,
            Self::Value => record.value,
        }
    }

    pub(crate) fn header(self) -> &'static [u8] {
        match self {
            Self::Key => b"__key_schema_id",
            Self::Value => b"__value_schema_id",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaName {
    Id(i32),
    Guid(Uuid),
}

impl std::fmt::Display for SchemaName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// A key or a value that seems to name a schema. A leading zero does not prove that it does.
pub struct Frame<'a> {
    pub name: SchemaName,
    /// What follows the name in its header, if it is in one.
    pub(crate) header: Option<&'a [u8]>,
    pub(crate) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    pub fn of(record: &Record<'a>, side: Side) -> Option<Self> {
        let bytes = side.of(record)?;
        let header = record.headers.iter().rfind(|(name, _)| *name == side.header());
        let header = header.and_then(|(_, value)| *value);
        let (name, rest) = match header.unwrap_or(bytes).split_first()? {
            (0, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                (
                    SchemaName::Id(Some(i32::from_be_bytes(*id)).filter(|id| *id > 0)?),
                    rest,
                )
            }
            (1, rest) if header.is_some() => {
                let (guid, rest) = rest.split_first_chunk()?;
                (SchemaName::Guid(Uuid::from_bytes(*guid)), rest)
            }
            _ => return None,
        };
        Some(Self {
            name,
            header: header.map(|_| rest),
            payload: if header.is_some() { bytes } else { rest },
        })
    }

    /// Whether it may as well be a number of eight bytes, as Java's `LongSerializer` writes them.
    pub fn may_be_a_number(&self) -> bool {
        self.header.is_none() && self.payload.len() == 3
    }

    /// For Protobuf: the positions of its message in the file and in the messages around it, and its data.
    pub(crate) fn message(&self) -> Option<(Vec<usize>, &'a [u8])> {
        let mut reader = Reader(self.header.unwrap_or(self.payload));
        let mut next = || usize::try_from(reader.signed().ok()?).ok();
        let path = match next()? {
            0 => vec![0],
            count @ ..=32 => (0..count).map(|_| next()).collect::<Option<_>>()?,
            _ => return None,
        };
        Some((path, if self.header.is_some() { self.payload } else { reader.0 }))
    }
}
