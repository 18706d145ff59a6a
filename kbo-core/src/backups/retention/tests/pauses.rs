//! An unusual pause between backups, which may be a jump of the clock.

use super::*;

/// The decisions about backups of these ages in hours, with a retention of 720 hours.
fn decided(ages: &[i64]) -> Vec<Decision> {
    let candidates: Vec<Candidate> = ages.iter().copied().map(aged).collect();
    let mut decisions = decide(now(), &Policies::default(), &candidates);
    discount_pause(now(), &Policies::default(), &candidates, &mut decisions);
    decisions
}

fn stay(ages: &[i64]) -> Vec<bool> {
    decided(ages).iter().map(|decision| decision.keep).collect()
}

#[test]
fn a_pause_is_unusual_only_from_three_backups_on() {
    assert_eq!(stay(&[730, 700]), [false, true]);
    assert_eq!(stay(&[730, 715, 700]), [true; 3]);
    assert_eq!(stay(&[730, 725, 715, 700]), [true; 4]);
}

#[test]
fn a_delay_of_an_hour_is_no_pause() {
    assert_eq!(stay(&[720, 480, 239]), [false, true, true]);
    assert_eq!(stay(&[720, 480, 238]), [true; 3]);
}

#[test]
fn the_only_pause_in_the_life_of_a_backup_is_compared_with_the_one_before_it() {
    assert_eq!(stay(&[1500, 750, 10]), [false, false, true]);
    // This one has lived through short pauses, too.
    assert_eq!(stay(&[1500, 750, 20, 10]), [false, true, true, true]);
}

#[test]
fn only_a_backup_that_stays_for_the_pause_gives_it_as_its_reason() {
    let blames = |decision: &Decision| decision.reasons.iter().any(|reason| reason.contains("by a pause"));
    assert_eq!(
        Vec::from_iter(decided(&[730, 715, 700]).iter().map(blames)),
        [true, false, false]
    );
}
