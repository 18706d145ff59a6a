//! The records that a branch takes over as they are: users, ACLs, quotas, and the settings of all but topics and single brokers.

use std::collections::BTreeMap;
use std::fmt;

use super::records::{BROKER, Malformed, Reader, TOPIC, bounded};

/// The last record about each subject, by the kind of the record and the bytes that name its subject.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Verbatim(BTreeMap<(u64, Vec<u8>), Carried>);

/// A record's value, with the key if it is a setting of all brokers.
pub(super) type Carried = (Option<String>, Vec<u8>);

impl Verbatim {
    /// Notes the record `value`, whose fields begin with `fields`.
    pub fn note(&mut self, kind: u64, fields: &[u8], value: &[u8]) -> Result<(), Malformed> {
        let (mut r, mut setting) = (Reader(fields), None);
        let (kind, is_removal) = match kind {
            4 => {
                match (r.i8()?, r.text()?, r.text()?) {
                    (BROKER, "", key) => setting = Some(key.to_owned()),
                    (BROKER | TOPIC, ..) => return Ok(()),
                    _ => {}
                }
                (4, Reader(r.0).length()?.is_none())
            }
            11 | 22 => {
                let (_user, _mechanism) = (r.text()?, r.i8()?);
                (11, kind == 22)
            }
            14 => {
                let _entities = r.list(3, |r| Ok((r.text()?, r.text()?, r.tags(|_, _| Ok(()))?)))?;
                let _key = r.text()?;
                // The flag follows the quota's value.
                (14, Reader(r.0).take(9)?[8] != 0)
            }
            18 | 19 => (18, r.take(16).map(|_id| kind == 19)?),
            _ => return Ok(()),
        };
        let subject = (kind, fields[..fields.len() - r.0.len()].to_vec());
        if is_removal {
            self.0.remove(&subject);
        } else {
            bounded(self.0.len())?;
            self.0.insert(subject, (setting, value.to_vec()));
        }
        Ok(())
    }

    pub(super) fn into_records(self) -> Vec<Carried> {
        self.0.into_values().collect()
    }
}

/// Some of the records have secrets.
impl fmt::Debug for Verbatim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Verbatim").finish_non_exhaustive()
    }
}
