//! How long a rehearsal takes.

use anyhow::{Context, Result};

use super::kbo::Kbo;
use super::table::{Figure, Table};

/// Rehearses the last backup, as a whole and by a sample.
pub(super) fn measure(kbo: &Kbo, table: &mut Table, what: &str) -> Result<()> {
    for (name, more) in [("`kbo drill`", None), ("`kbo drill --sample`", Some("--sample"))] {
        let report = kbo.run(&["drill", "--on", "local"].into_iter().chain(more).collect::<Vec<_>>())?;
        let seconds = |key: &str| {
            report["data"][key]
                .as_f64()
                .with_context(|| format!("kbo reported no {key}"))
        };
        let (records, operational) = (&report["data"]["records"], seconds("operational_seconds")?);
        let detail = format!("{records} records read; Kafka was operational after {operational:.0} s");
        table.add(Figure::new(format!("{name}, {what}"), seconds("seconds")?, "s").noting(detail));
    }
    Ok(())
}
