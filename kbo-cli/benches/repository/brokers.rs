//! Three brokers that hold the same records.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::data::{batch, json, random};
use crate::processes::run;

/// What the records are like.
#[derive(Clone, Copy)]
pub(crate) enum Batches {
    /// As the lab's client writes them: records of 1000 bytes, half of each random, in batches of at most 256 kB.
    Usual,
    /// Each batch is one JSON record.
    Small,
    /// A megabyte of JSON records.
    Large,
    /// Compressed by the producer, 100 bytes each.
    SmallNoise,
    /// Compressed by the producer, 1 MiB each.
    LargeNoise,
}

fn noise(length: usize, seed: &mut u64) -> Vec<u8> {
    let numbers: Vec<[u8; 8]> = (0..length / 8).map(|_| random(seed).to_le_bytes()).collect();
    numbers.into_flattened()
}

impl Batches {
    pub(crate) const EXTREME: [Self; 4] = [Self::Small, Self::SmallNoise, Self::Large, Self::LargeNoise];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Usual => "up to 256 kB",
            Self::Small => "one record of JSON, 135 B",
            Self::SmallNoise => "100 B, compressed",
            Self::Large => "1 MiB of JSON",
            Self::LargeNoise => "1 MiB, compressed",
        }
    }

    fn next(self, offset: i64, seed: &mut u64) -> (i32, Vec<u8>) {
        match self {
            Self::Usual => {
                let count = i32::try_from(random(seed) % 256).unwrap() + 1;
                let records: Vec<_> = (0..count).flat_map(|_| [noise(496, seed), vec![b'x'; 504]]).collect();
                (count, records.concat())
            }
            Self::Small => (1, json(offset, 1, seed)),
            Self::SmallNoise => (1, noise(104, seed)),
            Self::Large => (7700, json(offset, 7700, seed)),
            Self::LargeNoise => (7700, noise(1 << 20, seed)),
        }
    }
}

pub(crate) const NODES: [&str; 3] = ["b1", "b2", "b3"];
const PARTITIONS: u64 = 6;
/// Days for which records are kept.
const RETENTION: usize = 30;
/// Days after which a new segment begins, as by Kafka's default.
const ROLL: usize = 7;

/// They have stopped cleanly.
pub(crate) struct Brokers {
    root: TempDir,
    batches: Batches,
    /// Bytes that a partition gets in a day.
    daily: usize,
    day: usize,
    partitions: Vec<Partition>,
}

struct Partition {
    seed: u64,
    /// The paths of its segments in a log dir.
    segments: VecDeque<String>,
    /// The first offset of the last segment, and its bytes.
    active: (i64, usize),
    /// Its next offset.
    end: i64,
    /// Bytes that it has got so far.
    bytes: usize,
}

impl Brokers {
    pub(crate) fn new(work: &Path, megabytes: usize, batches: Batches) -> Self {
        let partition = |seed| Partition {
            seed,
            segments: VecDeque::new(),
            active: (0, 0),
            end: 0,
            bytes: 0,
        };
        let partitions: Vec<Partition> = (1..=PARTITIONS).map(partition).collect();
        let folder = std::env::var_os("KBO_BROKERS").map_or_else(|| work.to_owned(), PathBuf::from);
        let mut brokers = Self {
            root: tempfile::tempdir_in(folder).unwrap(),
            batches,
            daily: megabytes * 1_000_000 / partitions.len() / RETENTION,
            day: 0,
            partitions,
        };
        // kbo refuses a node without its metadata log.
        brokers.write("__cluster_metadata-0/00000000000000000000.log", &batch(0, 1, b"none"));
        brokers.write(".kafka_cleanshutdown", br#"{"version":0,"brokerEpoch":1}"#);
        for _ in 0..RETENTION {
            brokers.append(&mut io::sink());
        }
        brokers.sync();
        brokers
    }

    pub(crate) fn root(&self) -> &Path {
        self.root.path()
    }

    /// Appends to a file on every broker.
    fn write(&self, path: &str, bytes: &[u8]) {
        for node in NODES {
            let path = self.root().join(node).join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let mut file = File::options().create(true).append(true).open(path).unwrap();
            file.write_all(bytes).unwrap();
        }
    }

    /// Adds the records of a day to each partition. `new` gets them too.
    fn append(&mut self, new: &mut dyn Write) {
        for number in 0..self.partitions.len() {
            let partition = &mut self.partitions[number];
            if self.day.is_multiple_of(ROLL) {
                let segment = format!("orders-{number}/{:020}.log", partition.end);
                if partition.segments.back() != Some(&segment) {
                    partition.segments.push_back(segment);
                    partition.active = (partition.end, 0);
                }
            }
            // A snapshot finds the end of a segment by its index. The last batch of each day is enough for that.
            let (mut log, mut index) = (vec![], vec![]);
            while partition.bytes + log.len() < self.daily * (self.day + 1) {
                let (count, records) = self.batches.next(partition.end, &mut partition.seed);
                let (base, position) = (partition.active.0, partition.active.1 + log.len());
                log.extend(batch(partition.end, count, &records));
                partition.end += i64::from(count);
                let entry = [u32::try_from(partition.end - 1 - base), u32::try_from(position)];
                index = entry.map(|number| number.unwrap().to_be_bytes()).concat();
            }
            partition.bytes += log.len();
            partition.active.1 += log.len();
            let segment = self.partitions[number].segments.back().unwrap();
            self.write(segment, &log);
            self.write(&segment.replace(".log", ".index"), &index);
            new.write_all(&log).unwrap();
        }
        self.day += 1;
        let line = |(number, partition): (usize, &Partition)| format!("orders {number} {}\n", partition.end);
        let lines: String = self.partitions.iter().enumerate().map(line).collect();
        for node in NODES {
            let checkpoint = self.root().join(node).join("replication-offset-checkpoint");
            fs::write(checkpoint, format!("0\n{PARTITIONS}\n{lines}")).unwrap();
        }
    }

    /// New records come, and the oldest go. Returns the compressed size of the new ones.
    pub(crate) fn pass_a_day(&mut self) -> u64 {
        let mut new = vec![];
        self.append(&mut new);
        for partition in &mut self.partitions {
            if partition.segments.len() > RETENTION.div_ceil(ROLL) {
                let oldest = partition.segments.pop_front().unwrap();
                for node in NODES {
                    let log = self.root.path().join(node).join(&oldest);
                    fs::remove_file(log.with_extension("index")).unwrap();
                    fs::remove_file(log).unwrap();
                }
            }
        }
        self.sync();
        kbo_archive::format::chunked::compress(&new).unwrap().len() as u64
    }

    fn sync(&self) {
        run(Command::new("sync").arg("-f").arg(self.root()));
    }

    /// Gives each tool the same start: nothing waits to be written, and the records are in memory as far as they fit.
    pub(crate) fn warm(&self) {
        self.sync();
        let mut cat = Command::new("sh");
        run(cat.args(["-c", "cat */*/*.log > /dev/null"]).current_dir(self.root()));
    }

    /// Compares the last broker with what was restored of it.
    pub(crate) fn assert_restored(&self, target: &Path) {
        let [.., node] = NODES;
        run(Command::new("diff")
            .arg("-rq")
            .args([self.root().join(node), target.join(node)]));
    }
}
