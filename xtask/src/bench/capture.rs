//! The memory of `kbo capture`, which must grow neither with the records nor with the partitions.

use std::fs;

use anyhow::Result;

use super::change::site::{Site, smallest};
use super::kbo::Kbo;
use super::table::{Figure, Table, Wanted};
use super::{files, memory};
use crate::lab::Kind;

const PARTITIONS: u32 = 12;
const MANY: u64 = 2000;

pub(super) fn measure(table: &mut Table, gb: u64) -> Result<()> {
    let site = Site::new(Kind::Docker, &smallest(Kind::Docker, 1), PARTITIONS, 1)?;
    let (kbo, bootstrap) = (Kbo::release(&site.lab)?, site.lab.bootstrap());
    let file = site.lab.dir().join("captured").display().to_string();
    let mut capture = |what: String| -> Result<()> {
        kbo.run(&["capture", "--bootstrap", &bootstrap, &file])?;
        let peak = kbo.centre_kib.take() as f64 / 1024.0;
        let figure = Figure::new(format!("peak memory of a capture, {what}"), peak, "MiB");
        table.add(figure.judged(peak, Wanted::AtMost(memory::CENTRE)));
        Ok(fs::remove_file(&file)?)
    };
    site.produce(gb * 1_000_000_000)?;
    capture(format!("{gb} GB in {PARTITIONS} partitions"))?;
    // The large topic stays, so that full buffers add to what the partitions cost.
    files::spread(&site.lab, MANY)?;
    capture(format!("with {MANY} more partitions"))
}
