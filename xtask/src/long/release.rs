//! The checks before a release: each subject once, in two hours.

use std::collections::BTreeSet;

use super::checks::Check;

/// Seconds that the chosen checks may have taken at their last pass. The rest of the two hours is for the starts of clusters, and for
/// times that a faster machine has recorded.
pub(super) const BUDGET: u64 = 80 * 60;

/// A check with its seconds.
type Timed<'a> = (&'a Check, u64);

/// Each subject gets its check that is first `in_turn`, unless the other subjects would then no longer fit into the budget.
pub(super) fn choose<'a>(in_turn: &[Timed<'a>], budget: u64) -> Vec<&'a Check> {
    let mut chosen = vec![];
    for check in in_turn {
        if untouched(check.0, &subjects(&chosen)) == 0 {
            continue;
        }
        chosen.push(*check);
        if completed(&chosen, in_turn)
            .iter()
            .map(|(_, seconds)| seconds)
            .sum::<u64>()
            > budget
        {
            chosen.pop();
        }
    }
    completed(&chosen, in_turn)
        .into_iter()
        .map(|(check, _)| check)
        .collect()
}

/// Adds the quickest checks for the subjects that are left.
fn completed<'a>(chosen: &[Timed<'a>], all: &[Timed<'a>]) -> Vec<Timed<'a>> {
    let mut chosen = chosen.to_vec();
    loop {
        let touched = subjects(&chosen);
        let priced = all
            .iter()
            .filter_map(|check| Some((check.1.checked_div(untouched(check.0, &touched))?, check)));
        let Some((_, check)) = priced.min_by_key(|(seconds, _)| *seconds) else {
            return chosen;
        };
        chosen.push(*check);
    }
}

fn subjects<'a>(checks: &[Timed<'a>]) -> BTreeSet<&'a String> {
    checks.iter().flat_map(|(check, _)| &check.subjects).collect()
}

fn untouched(check: &Check, touched: &BTreeSet<&String>) -> u64 {
    check
        .subjects
        .iter()
        .map(|subject| u64::from(!touched.contains(subject)))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::long::checks::Work;

    /// Each name has the letters of its subjects.
    fn chosen(in_turn: &[(&str, u64)], budget: u64) -> String {
        let checks = Vec::from_iter(in_turn.iter().map(|(name, seconds)| Check {
            group: "task",
            name: (*name).to_owned(),
            guess: *seconds,
            subjects: name.matches(char::is_alphabetic).map(str::to_owned).collect(),
            work: Work::Task(String::new()),
        }));
        let timed = Vec::from_iter(checks.iter().map(|check| (check, check.guess)));
        Vec::from_iter(choose(&timed, budget).iter().map(|check| check.name.as_str())).join(" ")
    }

    #[test]
    fn each_subject_gets_its_oldest_check_that_leaves_time_for_the_others() {
        let checks = [("0", 1), ("a1", 50), ("bc1", 50), ("a2", 10), ("b2", 10), ("c2", 10)];
        assert_eq!(chosen(&checks, 100), "a1 bc1");
        assert_eq!(chosen(&checks, 70), "a1 b2 c2");
        assert_eq!(chosen(&checks, 60), "bc1 a2");
        assert_eq!(chosen(&checks, 5), "a2 b2 c2", "no subject is dropped for the budget");
    }
}
