//! Checks record batches while a segment passes, and hands them out.

use serde::{Deserialize, Serialize};

use super::{CONTROL, HEADER, Header, LOG_OVERHEAD, array};

/// Offset in a batch from which its checksum applies.
const CRC_FROM: usize = 21;

/// Number of bytes that must be read to know the magic.
const MAGIC_KNOWN: usize = 17;

/// Offset in a message of magic 0 or 1 from which its checksum applies.
const OLD_CRC_FROM: usize = 16;

/// Size of the smallest message of magic 0, an empty one.
const OLD_SMALLEST: u64 = LOG_OVERHEAD + 14;

/// How much of the batches' content a [`Verifier`] returns with them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Keep {
    #[default]
    Nothing,
    /// The first bytes of control batches and of old messages. They tell how a transaction ended, and the codec and time of a message.
    Heads,
    /// Everything, up to `Keep::MOST`.
    All,
}

impl Keep {
    /// Most bytes of a batch that are kept. Brokers accept 1 MiB by default.
    pub(crate) const MOST: usize = 256 << 20;

    /// Bytes to keep of a batch, or of a message without a header.
    fn bytes(self, header: Option<&Header>) -> usize {
        match self {
            Keep::Nothing => 0,
            Keep::Heads if header.is_some_and(|header| header.attributes & CONTROL == 0) => 0,
            Keep::Heads => 64,
            Keep::All => Keep::MOST,
        }
    }
}

/// Checks the batches of a segment, fed in chunks of any size, in constant memory.
#[derive(Debug, Default)]
pub struct Verifier {
    /// Number of bytes fed so far.
    position: u64,
    /// Position of the current batch.
    batch_at: u64,
    header: Buffer,
    /// The current batch, once its header is complete.
    batch: Option<Batch>,
    crc: Crc,
    last_offset: Option<i64>,
    epoch: i32,
    damage: Option<Damage>,
    /// Set when the beginning of the next batch is unknown: nothing more can be checked.
    lost: bool,
    keep: Keep,
    /// Bytes to keep of the current batch, and those kept so far.
    room: usize,
    content: Vec<u8>,
}

/// The last batch of a sound segment: all that a [`Verifier`] needs to continue after it.
#[derive(Debug, Serialize, Deserialize)]
pub struct LastBatch {
    /// Its position.
    pub at: u64,
    /// Its bytes up to the end of its checksum, which covers the others.
    pub head: Vec<u8>,
    last_offset: i64,
    /// The highest leader epoch so far.
    epoch: i32,
}

#[derive(Debug)]
struct Damage {
    what: String,
    /// Whether an unclean stop can leave this damage: a truncated last batch, or zeros instead of the next one.
    is_tail: bool,
}

/// What is needed to check a batch, or a message of magic 0 or 1.
#[derive(Debug, Clone, Copy)]
struct Batch {
    base_offset: i64,
    last_offset: i64,
    /// Its size in bytes.
    total: u64,
    /// Its recorded checksum.
    crc: u32,
    epoch: i32,
    max_timestamp: Option<i64>,
    is_compacted: bool,
}

/// A batch, or a message of magic 0 or 1, that a [`Verifier`] has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordBatch<'a> {
    /// Its position in the segment.
    pub at: u64,
    /// Its first offset. A compressed message only has its last one, so it is that.
    pub first: i64,
    /// Its last offset.
    pub last: i64,
    /// The leader epoch; negative if there is none.
    pub epoch: i32,
    /// The latest timestamp in it; `None` for magic 0 and 1.
    pub max_timestamp: Option<i64>,
    /// Whether compaction has removed records from it, or may do so later.
    pub is_compacted: bool,
    /// Its header, which contains offset, length and checksum: equal headers mean equal batches.
    pub header: &'a [u8],
    /// The bytes after the header, as many as the verifier was asked to keep.
    pub content: &'a [u8],
    /// Whether its checksum is right.
    pub is_sound: bool,
}

/// The running checksum of the current batch.
#[derive(Debug)]
enum Crc {
    /// CRC32C, for a batch of magic 2.
    New(u32),
    /// CRC32, for a message of magic 0 or 1.
    Old(crc32fast::Hasher),
}

impl Default for Crc {
    fn default() -> Self {
        Crc::New(0)
    }
}

impl Crc {
    fn update(&mut self, bytes: &[u8]) {
        match self {
            Crc::New(crc) => *crc = crc32c::crc32c_append(*crc, bytes),
            Crc::Old(hasher) => hasher.update(bytes),
        }
    }

    fn value(&self) -> u32 {
        match self {
            Crc::New(crc) => *crc,
            Crc::Old(hasher) => hasher.clone().finalize(),
        }
    }
}

#[derive(Debug)]
struct Buffer {
    bytes: [u8; HEADER],
    len: usize,
}

impl Default for Buffer {
    fn default() -> Self {
        Self {
            bytes: [0; HEADER],
            len: 0,
        }
    }
}

impl Verifier {
    /// Checks a segment whose offsets must all be greater than `offset`.
    pub fn after(offset: i64) -> Self {
        Self {
            last_offset: Some(offset),
            ..Self::default()
        }
    }

    /// Also requires that no leader epoch is lower than `epoch`.
    #[must_use]
    pub fn from_epoch(self, epoch: i32) -> Self {
        Self {
            epoch: epoch.max(self.epoch),
            ..self
        }
    }

    /// Also returns the content of batches.
    #[must_use]
    pub fn keeping(self, keep: Keep) -> Self {
        Self { keep, ..self }
    }

    /// The last offset read, or the one given to [`Verifier::after`].
    pub fn last_offset(&self) -> Option<i64> {
        self.last_offset
    }

    /// Where the check stands. It means nothing if [`Verifier::finish`] finds damage.
    pub fn last_batch(&self) -> LastBatch {
        let length = if self.header.bytes[16] < 2 {
            MAGIC_KNOWN
        } else {
            CRC_FROM
        };
        LastBatch {
            at: self.batch_at,
            head: self.header.bytes[..length].to_vec(),
            last_offset: self.last_offset.unwrap_or(-1),
            epoch: self.epoch,
        }
    }

    /// Continues an earlier check, which has ended at `position` with this batch.
    pub fn resume(&mut self, position: u64, last: &LastBatch) {
        (self.position, self.batch_at) = (position, last.at);
        (self.last_offset, self.epoch) = (Some(last.last_offset), last.epoch);
        let length = last.head.len().min(HEADER);
        self.header.bytes[..length].copy_from_slice(&last.head[..length]);
    }

    /// Processes the next bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.feed_each(bytes, &mut |_| {});
    }

    /// Like [`Verifier::feed`], and calls `each` for every batch that these bytes complete.
    pub fn feed_each(&mut self, mut bytes: &[u8], each: &mut dyn FnMut(RecordBatch<'_>)) {
        while !bytes.is_empty() && !self.lost {
            bytes = match self.batch {
                None => self.feed_header(bytes, each),
                Some(batch) => self.feed_body(batch, bytes, each),
            };
        }
    }

    /// Like [`Verifier::feed_each`], but calls `each` only until it fails.
    pub fn try_feed<E>(
        &mut self,
        bytes: &[u8],
        mut each: impl FnMut(&RecordBatch<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut error = None;
        self.feed_each(bytes, &mut |batch| error = error.take().or_else(|| each(&batch).err()));
        error.map_or(Ok(()), Err)
    }

    fn feed_header<'a>(&mut self, bytes: &'a [u8], each: &mut dyn FnMut(RecordBatch<'_>)) -> &'a [u8] {
        if self.header.len == 0 {
            self.batch_at = self.position;
        }
        // A message of magic 0 or 1 may be shorter than a batch header.
        let is_magic_known = self.header.len >= MAGIC_KNOWN;
        let wanted = if is_magic_known { HEADER } else { MAGIC_KNOWN };
        let take = bytes.len().min(wanted - self.header.len);
        let (now, rest) = bytes.split_at(take);
        self.header.bytes[self.header.len..self.header.len + take].copy_from_slice(now);
        self.header.len += take;
        self.position += take as u64;
        if self.header.len == MAGIC_KNOWN
            && matches!(self.header.bytes[16], 0 | 1)
            && self.header.bytes[8..12] != [0; 4]
        {
            self.begin_message();
        } else if self.header.len == HEADER {
            self.begin_batch(each);
        }
        rest
    }

    /// Begins a message of magic 0 or 1. If it is really a v2 batch with a damaged magic, its checksum will not match.
    /// The older format uses another checksum, of other bytes and at another place.
    fn begin_message(&mut self) {
        let head = Header::parse(&self.header.bytes);
        if head.base_offset < 0 || head.total < OLD_SMALLEST {
            self.report("not a record batch");
            self.lost = true;
            return;
        }
        self.in_order(head.base_offset);
        self.begin_content(None);
        let mut crc = crc32fast::Hasher::new();
        crc.update(&self.header.bytes[OLD_CRC_FROM..MAGIC_KNOWN]);
        self.crc = Crc::Old(crc);
        self.batch = Some(Batch {
            base_offset: head.base_offset,
            // A compressed message has the offset of its last inner message.
            last_offset: head.base_offset,
            total: head.total,
            crc: u32::from_be_bytes(array(&self.header.bytes, 12)),
            epoch: -1,
            max_timestamp: None,
            is_compacted: false,
        });
    }

    fn begin_batch(&mut self, each: &mut dyn FnMut(RecordBatch<'_>)) {
        let header = Header::parse(&self.header.bytes);
        if !header.is_plausible() {
            match self.header.bytes.iter().all(|byte| *byte == 0) {
                true => self.report_tail("zeros instead of a record batch"),
                false => self.report("not a record batch"),
            }
            self.lost = true;
            return;
        }
        self.in_order(header.base_offset);
        if header.epoch >= 0 && header.epoch < self.epoch {
            self.report(&format!(
                "a record batch with leader epoch {} after one with {}",
                header.epoch, self.epoch
            ));
        }
        self.epoch = self.epoch.max(header.epoch);
        self.crc = Crc::New(crc32c::crc32c(&self.header.bytes[CRC_FROM..]));
        let batch = Batch {
            base_offset: header.base_offset,
            last_offset: header.last_offset,
            total: header.total,
            crc: header.crc,
            epoch: header.epoch,
            max_timestamp: Some(header.max_timestamp),
            is_compacted: header.is_compacted(),
        };
        self.batch = Some(batch);
        self.begin_content(Some(&header));
        self.finish_batch(batch, each);
    }

    /// Begins to keep the content of a batch.
    fn begin_content(&mut self, header: Option<&Header>) {
        self.content.clear();
        self.room = self.keep.bytes(header);
    }

    fn in_order(&mut self, base_offset: i64) {
        if self.last_offset.is_some_and(|last| base_offset <= last) {
            self.report(&format!("a record batch with offset {base_offset} out of order"));
        }
    }

    fn feed_body<'a>(&mut self, batch: Batch, bytes: &'a [u8], each: &mut dyn FnMut(RecordBatch<'_>)) -> &'a [u8] {
        let left = self.batch_at + batch.total - self.position;
        let take = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        let (now, rest) = bytes.split_at(take);
        self.crc.update(now);
        let kept = now.len().min(self.room - self.content.len());
        self.content.extend_from_slice(&now[..kept]);
        self.position += take as u64;
        self.finish_batch(batch, each);
        rest
    }

    fn finish_batch(&mut self, batch: Batch, each: &mut dyn FnMut(RecordBatch<'_>)) {
        if self.position < self.batch_at + batch.total {
            return;
        }
        let found = self.crc.value();
        if found != batch.crc {
            self.report(&format!(
                "the record batch with offset {} has the checksum {:08x}, but its data have {found:08x}",
                batch.base_offset, batch.crc
            ));
        }
        each(RecordBatch {
            at: self.batch_at,
            first: batch.base_offset,
            last: batch.last_offset,
            epoch: batch.epoch,
            max_timestamp: batch.max_timestamp,
            is_compacted: batch.is_compacted,
            header: &self.header.bytes[..self.header.len],
            content: &self.content,
            is_sound: found == batch.crc,
        });
        self.last_offset = Some(batch.last_offset);
        self.batch = None;
        self.header.len = 0;
    }

    fn report(&mut self, what: &str) {
        self.found(what, false);
    }

    fn report_tail(&mut self, what: &str) {
        self.found(what, true);
    }

    fn found(&mut self, what: &str, is_tail: bool) {
        if self.damage.is_none() {
            let what = format!("{what}, at byte {}", self.batch_at);
            self.damage = Some(Damage { what, is_tail });
        }
    }

    /// Ends the check and returns the first damage found, if any.
    pub fn finish(self) -> Option<String> {
        self.ended().map(|damage| damage.what)
    }

    /// Like [`Verifier::finish`], for a segment of a node that did not stop cleanly. Damage that such a stop leaves at
    /// the end is ignored, since Kafka truncates it.
    pub fn finish_unclean(self) -> Option<String> {
        self.ended().filter(|damage| !damage.is_tail).map(|damage| damage.what)
    }

    fn ended(mut self) -> Option<Damage> {
        if !self.lost && (self.batch.is_some() || self.header.len > 0) {
            self.report_tail("the file ends inside a record batch");
        }
        self.damage
    }
}
