//! The topics on which the commands are timed.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use fastrand::Rng;

pub(super) struct Input {
    pub(super) name: &'static str,
    pub(super) megabytes: u64,
    pub(super) partitions: u32,
    /// As kcat names it.
    pub(super) codec: &'static str,
    /// Returns the key and the value of the record with this number, with `|` between them.
    record: fn(u64, &mut Rng) -> String,
}

pub(super) const USUAL: Input = Input {
    name: "1 GB",
    megabytes: 1000,
    partitions: 12,
    codec: "none",
    record: order,
};

/// Each says how it differs from the usual one.
pub(super) const OTHERS: [Input; 8] = [
    Input {
        name: "1 MB",
        megabytes: 1,
        ..USUAL
    },
    Input {
        name: "4 GB of log lines",
        megabytes: 4000,
        record: log_line,
        ..USUAL
    },
    Input {
        name: "200 MB of records of 25 B",
        megabytes: 200,
        record: reading,
        ..USUAL
    },
    Input {
        name: "records of 200 kB",
        record: attachment,
        ..USUAL
    },
    Input {
        name: "compressed with lz4",
        codec: "lz4",
        ..USUAL
    },
    Input {
        name: "log lines, compressed with zstd",
        codec: "zstd",
        record: log_line,
        ..USUAL
    },
    Input {
        name: "1 partition",
        partitions: 1,
        ..USUAL
    },
    Input {
        name: "1,000 partitions",
        partitions: 1000,
        ..USUAL
    },
];

impl Input {
    /// Writes a line for each record, and returns their number.
    pub(super) fn write(&self, file: &Path) -> io::Result<u64> {
        let (mut file, mut random) = (BufWriter::new(File::create(file)?), Rng::with_seed(1));
        let (mut count, mut bytes) = (0, 0);
        while bytes < self.megabytes * 1_000_000 {
            let record = (self.record)(count, &mut random);
            writeln!(file, "{record}")?;
            (count, bytes) = (count + 1, bytes + record.len() as u64);
        }
        file.flush().map(|()| count)
    }
}

/// JSON of about 225 bytes.
fn order(id: u64, random: &mut Rng) -> String {
    let (customer, trace, sku, cents) = (
        random.u32(..100_000),
        random.u128(..),
        random.u16(..),
        random.u32(..100_000),
    );
    let status = ["created", "paid", "shipped", "returned"][random.usize(..4)];
    format!(
        r#"c{customer}|{{"id":{id},"customer":"c{customer}","mail":"user{customer}@example.org","status":"{status}","trace":"{trace:032x}","items":[{{"sku":"item-{sku}","count":1,"cents":{cents}}}],"currency":"EUR","is_gift":false}}"#
    )
}

/// Text of 30 to 2,000 bytes, with characters that are not ASCII or need an escape.
fn log_line(id: u64, random: &mut Rng) -> String {
    const WORDS: [&str; 12] = [
        "request",
        "failed",
        "for",
        "user",
        "Zürich",
        "注文",
        "C:\\temp",
        "retry\t",
        "after",
        "timeout",
        "\"quoted\"",
        "the",
    ];
    let mut line = format!("host-{}|{id} INFO [worker-{}]", random.u16(..5000), random.u8(..));
    let most = random.usize(1..250);
    for _ in 0..random.usize(..=most) {
        line.push(' ');
        match WORDS.get(random.usize(..14)) {
            Some(word) => line.push_str(word),
            None => line.push_str(&random.u32(..).to_string()),
        }
    }
    line
}

fn reading(id: u64, random: &mut Rng) -> String {
    format!("s{}|{id},{:.7}", random.u16(..), random.f32() * 40.0)
}

/// Like Base64 of a compressed file.
fn attachment(id: u64, random: &mut Rng) -> String {
    let length = random.usize(100_000..300_000);
    format!("{id}|") + &String::from_iter((0..length).map(|_| random.alphanumeric()))
}
