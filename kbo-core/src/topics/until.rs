//! Where a restore ends the partitions of a topic.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;

/// The first thing that a restore of topics leaves out. Everything behind it in the partition goes too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Until {
    /// In each partition, the first record whose timestamp is this or later.
    Time(Timestamp),
    /// This offset, in each partition.
    Offset(i64),
    /// An offset for some partitions, by their numbers. The others come back whole.
    Offsets(BTreeMap<i32, i64>),
}

impl Until {
    /// `None` if it cuts by offsets.
    pub fn time(&self) -> Option<Timestamp> {
        match self {
            Self::Time(time) => Some(*time),
            Self::Offset(_) | Self::Offsets(_) => None,
        }
    }

    /// The offset that it names for a partition.
    pub fn offset(&self, partition: i32) -> Option<i64> {
        match self {
            Self::Time(_) => None,
            Self::Offset(offset) => Some(*offset),
            Self::Offsets(offsets) => offsets.get(&partition).copied(),
        }
    }
}

impl From<Timestamp> for Until {
    fn from(time: Timestamp) -> Self {
        Self::Time(time)
    }
}

/// Reads `1500`, `0=1500,2=1320`, or a time in RFC 3339. `14:30` is refused: it could be a time of day, or a partition and an offset.
impl FromStr for Until {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        fn number<T: FromStr>(text: &str) -> Option<T> {
            text.trim().parse().ok().filter(|_| !text.contains(['+', '-']))
        }
        if let Some(until) = number(text).map(Self::Offset).or(text.parse().ok().map(Self::Time)) {
            return Ok(until);
        }
        let mut offsets = BTreeMap::new();
        for pair in text.split(',') {
            let (partition, offset) = pair
                .split_once('=')
                .and_then(|(partition, offset)| number(partition).zip(number(offset)))
                .ok_or("write a time such as 2026-11-22T03:00:00Z, an offset such as 1500, or offsets by partition such as 0=1500,2=1320")?;
            if offsets.insert(partition, offset).is_some() {
                return Err("name each partition once");
            }
        }
        Ok(Self::Offsets(offsets))
    }
}

/// As it is parsed.
impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(time) => time.fmt(f),
            Self::Offset(offset) => offset.fmt(f),
            Self::Offsets(offsets) => {
                let pairs = offsets
                    .iter()
                    .map(|(partition, offset)| format!("{partition}={offset}"));
                f.write_str(&pairs.collect::<Vec<_>>().join(","))
            }
        }
    }
}

/// What an [`Until`] takes from a partition of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Cut {
    /// The first offset that is left out; `backup_end` if none is.
    pub offset: i64,
    /// One after the last offset in the backup.
    pub backup_end: i64,
    /// Number of records that are left out.
    pub records: u64,
}

impl Cut {
    /// Whether the partition comes back whole.
    pub fn is_empty(&self) -> bool {
        self.offset >= self.backup_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_is_shown_as_it_is_typed_and_a_time_of_day_is_no_offset() {
        for text in ["1500", "0=1500,2=0", "2026-11-22T03:00:00.25Z"] {
            assert_eq!(text.parse::<Until>().unwrap().to_string(), text);
        }
        for text in ["", "-1", "14:30", "0=-1", "0=1,0=2", "0=1,", "2026-11-22", "10m"] {
            assert!(text.parse::<Until>().is_err(), "{text}");
        }
    }
}
