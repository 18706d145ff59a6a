//! A clone (`kbo restore --onto`), compared with a restore of the same backup in place.

use anyhow::Result;

use super::kbo::Kbo;
use super::median;
use super::table::{Figure, Table, Wanted, median_of};
use crate::e2e::beside::Beside;
use crate::lab::{Kind, Lab};

/// Measures on the Docker cluster. If that was down, it is taken down again.
pub(super) fn measure(table: &mut Table, gb: u64, pairs: usize) -> Result<()> {
    let was_up = Lab::open(Kind::Docker).is_ok();
    let lab = Lab::up(Kind::Docker)?;
    let kbo = Kbo::release(&lab)?;
    let bytes = (gb * 1_000_000_000).to_string();
    lab.client_run(["create", "--topic", "copied", "--partitions", "6"])?;
    lab.client_run(["produce", "--topic", "copied", "--size", "1000", "--bytes", &bytes])?;
    kbo.run(&["backup", "--cold"])?;
    let seconds = |more: &[&str]| kbo.seconds(&[&["restore", "latest", "--yes", "--parallel", "3"], more].concat());
    let times = (0..pairs).map(|_| {
        // Like the clone, the original has to fetch the records.
        let in_place = seconds(&["--full"])?;
        let clone = Beside::like_the_lab(&lab)?;
        Ok((seconds(&["--onto", &clone.file(), "--new-cluster-id"])?, in_place))
    });
    let (onto, in_place) = times.collect::<Result<(Vec<_>, Vec<_>)>>()?;
    let (onto, in_place) = (median(onto), median(in_place));
    let figure = Figure::new(format!("a clone beside its original, {gb} GB a broker"), onto, "s")
        .beside("`kbo restore --full` in place", in_place)
        .noting(median_of(pairs));
    table.add(figure.judged(onto / in_place, Wanted::AtMost(1.25)));
    lab.client_run(["delete", "--topic", "copied"])?;
    if was_up { Ok(()) } else { Lab::down(Kind::Docker) }
}
