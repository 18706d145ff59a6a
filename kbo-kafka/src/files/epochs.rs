//! `leader-epoch-checkpoint`: the first offset of each leader epoch.

use kbo_core::flaw::Defect;
use kbo_core::text::counted;

/// The leader epochs of a partition, oldest first: epoch and first offset.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Epochs(Vec<(i32, i64)>);

impl Epochs {
    /// Parses `0`, a count, then lines of `epoch offset`. An empty file has no epochs: Kafka creates the file with the
    /// partition and writes it once the first leader epoch is known (see `CheckpointFile` and `CheckpointReadBuffer` in
    /// Kafka).
    ///
    /// # Errors
    /// Fails on text that Kafka would not read, and on epochs that do not ascend.
    pub fn parse(text: &str) -> Result<Self, Defect> {
        let mut lines = text.lines();
        if text.is_empty() {
            return Ok(Self::default());
        }
        if lines.next().map(str::trim) != Some("0") {
            return Err("the version is not 0".into());
        }
        let count: usize = lines
            .next()
            .and_then(|line| line.trim().parse().ok())
            .ok_or("line 2 is not a count")?;
        let mut epochs: Vec<(i32, i64)> = vec![];
        for line in lines.filter(|line| !line.trim().is_empty()) {
            let entry = line.split_once(' ');
            let entry = entry.and_then(|(epoch, start)| Some((epoch.parse().ok()?, start.trim().parse().ok()?)));
            let (epoch, start) = entry.ok_or_else(|| format!("line {} is malformed", epochs.len() + 3))?;
            if epochs.last().is_some_and(|last| epoch <= last.0 || start < last.1) {
                return Err(format!("epoch {epoch} at offset {start} is out of order").into());
            }
            epochs.push((epoch, start));
        }
        match epochs.len() {
            found if found == count => Ok(Self(epochs)),
            found => Err(format!("{} expected, {found} found", counted(count, "epoch")).into()),
        }
    }

    /// The oldest epoch and its first offset.
    pub fn first(&self) -> Option<(i32, i64)> {
        self.0.first().copied()
    }

    /// The latest epoch and its first offset.
    pub fn last(&self) -> Option<(i32, i64)> {
        self.0.last().copied()
    }

    /// Returns a mismatch with a log that ends before `end` and whose last batch has leader epoch `last`.
    pub fn mismatch(&self, end: i64, last: i32) -> Option<String> {
        let (epoch, start) = self.0.last()?;
        if *start > end {
            return Some(format!(
                "epoch {epoch} begins at offset {start}, but the log ends before {end}"
            ));
        }
        (last > *epoch).then(|| format!("the last epoch is {epoch}, but the log has batches of epoch {last}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_ascend_and_lie_within_the_log() {
        let epochs = Epochs::parse("0\n2\n0 0\n3 17\n").unwrap();
        assert_eq!((epochs.mismatch(17, 0), epochs.mismatch(40, 3)), (None, None));
        assert!(epochs.mismatch(16, 0).unwrap().contains("begins at offset 17"));
        assert!(epochs.mismatch(40, 4).unwrap().contains("epoch 4"));
        assert_eq!(
            Epochs::parse("0\n0\n").unwrap().mismatch(0, 7),
            None,
            "a log older than leader epochs"
        );
        assert_eq!(
            Epochs::parse(""),
            Ok(Epochs::default()),
            "a partition that has no leader epoch yet"
        );
        for text in [
            "\n",
            "1\n0\n",
            "0\n",
            "0\nx\n",
            "0\n1\n",
            "0\n1\n3\n",
            "0\n2\n3 0\n3 5\n",
            "0\n2\n3 9\n4 5\n",
        ] {
            assert!(Epochs::parse(text).is_err(), "{text:?}");
        }
    }
}
