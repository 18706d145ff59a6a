//! Retention of artificial and random stores, with the reasons.

mod modes;
mod pauses;

use proptest::prelude::*;

use super::*;

fn now() -> Timestamp {
    "2026-11-24T12:00:00Z".parse().unwrap()
}

fn aged(hours: i64) -> Candidate {
    let created = now() - SignedDuration::from_hours(hours);
    Candidate {
        id: BackupId::at(created),
        kind: BackupKind::Cluster,
        created: Some(created),
        pinned: false,
        condition: Condition::Good,
        in_use: false,
        place: Place::Store,
        undeletable: false,
        unreadable: false,
        instant: false,
        mode_chosen: false,
    }
}

fn policies(policy: Policy) -> Policies {
    Policies {
        cluster: policy,
        config: policy,
        data: policy,
        by_mode: None,
    }
}

fn kept(policy: Policy, candidates: &[Candidate]) -> Vec<bool> {
    decide(now(), &policies(policy), candidates)
        .iter()
        .map(|decision| decision.keep)
        .collect()
}

#[test]
fn expired_backups_of_an_append_only_repository_stay_and_say_why() {
    let mut candidates = [aged(40 * 24), aged(1)];
    assert_eq!(kept(Policy::default(), &candidates), [false, true]);
    candidates[0].undeletable = true;
    candidates[1].undeletable = true;
    let decisions = decide(now(), &Policies::default(), &candidates);
    assert!(decisions.iter().all(|decision| decision.keep));
    assert_eq!(decisions[0].reasons, ["older than 30 days", APPEND_ONLY]);
    assert!(!decisions[1].reasons.contains(&APPEND_ONLY.to_owned()));
}

#[test]
fn each_store_keeps_its_own_last_backup() {
    let mut candidates = [aged(60 * 24), aged(50 * 24), aged(40 * 24), aged(1)];
    candidates[2].place = Place::Repository { added: None };
    candidates[3].place = Place::Repository { added: None };
    assert_eq!(kept(Policy::default(), &candidates), [false, true, false, true]);
    candidates[3].place = Place::Both { added: None };
    assert_eq!(kept(Policy::default(), &candidates), [false, false, false, true]);
    let reasons = &decide(now(), &Policies::default(), &candidates)[3].reasons;
    assert_eq!(reasons.len(), 2, "{reasons:?}");
}

#[test]
fn backups_go_at_thirty_days_and_not_an_hour_before() {
    let day = 24;
    let candidates = [aged(30 * day), aged(30 * day - 1), aged(1)];
    assert_eq!(kept(Policy::default(), &candidates), [false, true, true]);
}

#[test]
fn the_last_good_one_of_each_kind_stays_however_old() {
    let mut config = aged(10_000);
    config.kind = BackupKind::Config;
    let mut bad = aged(1);
    bad.condition = Condition::Incomplete;
    let candidates = [aged(9_000), aged(8_000), bad, config];
    let decisions = decide(now(), &Policies::default(), &candidates);
    let keeps: Vec<bool> = decisions.iter().map(|decision| decision.keep).collect();
    assert_eq!(keeps, [false, true, true, true]);
    assert!(
        decisions[1]
            .reasons
            .contains(&"the last good backup of its kind".to_owned())
    );
    assert!(
        decisions[3]
            .reasons
            .contains(&"the last good backup of its kind".to_owned())
    );
    assert_eq!(decisions[0].reasons, ["older than 30 days"]);
}

#[test]
fn an_unclean_backup_takes_no_good_ones_place_in_a_number() {
    let week = 7 * 24;
    let unclean = |hours| Candidate {
        condition: Condition::Unclean,
        ..aged(hours)
    };
    // The unclean backup is newer than the good one and from the same week.
    let candidates = [aged(20 * week + 30), unclean(20 * week + 1), aged(1)];
    let weekly = Policy {
        days: 1,
        keep_weekly: 3,
        ..Policy::default()
    };
    assert_eq!(kept(weekly, &candidates), [true, false, true]);
    let last = Policy {
        days: 1,
        keep_last: 2,
        ..Policy::default()
    };
    assert_eq!(kept(last, &candidates), [true, false, true]);
    // It counts if there is no other.
    assert_eq!(kept(weekly, &candidates[1..]), [true, true]);
    // A newer week with only an unclean backup does not displace an older week with a good one.
    let one_week = Policy {
        keep_weekly: 1,
        ..weekly
    };
    let weeks = [aged(30 * week), unclean(20 * week), unclean(10 * week)];
    assert_eq!(kept(one_week, &weeks), [true, false, false]);
}

#[test]
fn where_none_is_good_the_last_one_stays() {
    let bad = |hours| Candidate {
        condition: Condition::Incomplete,
        ..aged(hours)
    };
    assert_eq!(kept(Policy::default(), &[bad(9_000), bad(8_000)]), [false, true]);
}

#[test]
fn pinned_used_unreadable_and_future_ones_stay_and_say_why() {
    let old = |more: i64| aged(9_000 + more);
    let candidates = [
        Candidate { pinned: true, ..old(5) },
        Candidate { in_use: true, ..old(4) },
        Candidate {
            created: None,
            ..old(3)
        },
        aged(-5),
        old(1),
        old(0),
    ];
    let decisions = decide(now(), &Policies::default(), &candidates);
    let whys = ["pinned", "not ended", "unknown", "future", "older than", "last good"];
    for (decision, why) in decisions.iter().zip(whys) {
        let reasons = decision.reasons.join(", ");
        assert!(reasons.contains(why), "{why}: {reasons}");
        assert_eq!(decision.keep, why != "older than", "{why}");
    }
}

#[test]
fn days_weeks_and_months_each_keep_their_newest() {
    let day = 24;
    let policy = Policy {
        days: 1,
        keep_daily: 3,
        keep_weekly: 2,
        keep_monthly: 3,
        ..Policy::default()
    };
    // 24 November 2026 is a Tuesday. The backups are from: today at noon, this morning, yesterday, Sunday, Saturday, a
    // week ago, October, September, August.
    let candidates = [
        aged(1),
        aged(3),
        aged(day),
        aged(2 * day),
        aged(3 * day),
        aged(8 * day),
        aged(30 * day),
        aged(60 * day),
        aged(100 * day),
    ];
    let keeps = kept(policy, &candidates);
    assert_eq!(keeps, [true, true, true, true, false, false, true, true, false]);
}

#[test]
fn of_a_backup_every_quarter_of_an_hour_the_newest_of_each_hour_stays() {
    let quarters = |count: i64| {
        (0..count).map(|quarter| {
            let created = now() - SignedDuration::from_mins(15 * quarter + 5);
            Candidate {
                id: BackupId::at(created),
                created: Some(created),
                ..aged(0)
            }
        })
    };
    let policy = Policy {
        days: 1,
        keep_hourly: 48,
        ..Policy::default()
    };
    let candidates: Vec<Candidate> = quarters(4 * 72).collect();
    let decisions = decide(now(), &policies(policy), &candidates);
    // The first day's all stay; of the second the last of each hour: five minutes before the next one.
    let (day, before) = decisions.split_at(4 * 24);
    assert!(day.iter().all(|decision| decision.keep));
    let kept: Vec<usize> = (0..before.len()).filter(|at| before[*at].keep).collect();
    assert_eq!(kept, (0..24).map(|hour| 4 * hour).collect::<Vec<_>>());
    assert_eq!(before[0].reasons, ["the newest of its hour"]);
    // Hours without a backup take no places.
    let pause = SignedDuration::from_hours(30 * 24);
    let later = decide(now() + pause, &policies(policy), &candidates);
    assert_eq!(later.iter().filter(|decision| decision.keep).count(), 48);
}

#[test]
fn what_was_cut_short_takes_no_whole_ones_place() {
    let cut = |hours| Candidate {
        condition: Condition::Incomplete,
        ..aged(hours)
    };
    let policy = Policy {
        days: 1,
        keep_last: 2,
        keep_daily: 1,
        ..Policy::default()
    };
    let candidates = [aged(9_002), aged(9_001), aged(9_000), cut(8_000), cut(1)];
    assert_eq!(kept(policy, &candidates), [false, true, true, false, true]);
}

#[test]
fn an_unclean_one_is_the_last_only_where_there_is_no_clean_one() {
    let unclean = |hours| Candidate {
        condition: Condition::Unclean,
        ..aged(hours)
    };
    let old = Policy::default();
    assert_eq!(kept(old, &[aged(9_000), unclean(8_000)]), [true, false]);
    assert_eq!(kept(old, &[unclean(9_000), unclean(8_000)]), [false, true]);
}

#[test]
fn one_from_the_future_takes_no_others_place() {
    let policy = Policy {
        days: 1,
        keep_last: 1,
        ..Policy::default()
    };
    let candidates = [aged(9_000), aged(8_000), aged(-24)];
    assert_eq!(kept(policy, &candidates), [false, true, true]);
}

#[test]
fn what_lies_in_the_store_twice_stays() {
    let unreadable = Candidate {
        created: None,
        ..aged(9_000)
    };
    let candidates = [aged(9_000), unreadable, aged(1)];
    assert_eq!(kept(Policy::default(), &candidates), [true, true, true]);
}

/// The result of [`doubt`] at a given time, for nightly backups until a week ago and for older ones.
fn doubted(policy: Policy, at: Timestamp, candidates: &[Candidate]) -> Option<String> {
    let policies = policies(policy);
    doubt(at, &policies, candidates, &decide(at, &policies, candidates), None)
}

fn nightly(count: i64) -> Vec<Candidate> {
    (0..count).rev().map(|day| aged(day * 24 + 1)).collect()
}

#[test]
fn a_rotation_that_only_time_explains_is_not_doubted() {
    let policy = Policy {
        days: 30,
        ..Policy::default()
    };
    assert_eq!(doubted(policy, now(), &nightly(60)[29..]), None);
    // After a week's holiday with a retention of one week, all backups except the last expire. The time that has passed
    // explains it.
    let week = Policy {
        days: 7,
        ..Policy::default()
    };
    let later = now() + SignedDuration::from_hours(7 * 24);
    let kept = nightly(7);
    assert_eq!(doubted(week, later, &kept), None);
    assert_eq!(
        decide(later, &policies(week), &kept)
            .iter()
            .filter(|one| one.keep)
            .count(),
        1
    );
    // Hourly backups that are kept for half a day: more than half of them expire every night.
    let hourly: Vec<Candidate> = (0..40)
        .rev()
        .map(aged)
        .map(|one| Candidate {
            kind: BackupKind::Config,
            ..one
        })
        .collect();
    let half = Policy {
        days: 1,
        ..Policy::default()
    };
    assert_eq!(
        doubted(half, now() + SignedDuration::from_hours(24), &hourly[16..]),
        None
    );
    // Three of four backups are few enough to be intended.
    assert_eq!(doubted(half, now(), &nightly(4)), None);
}

#[test]
fn a_policy_that_would_take_most_of_what_there_is_is_doubted() {
    let three = Policy {
        days: 3,
        ..Policy::default()
    };
    let why = doubted(three, now(), &nightly(30)).unwrap();
    assert!(why.contains("27 of 30") && why.contains("[retention]"), "{why}");
}

#[test]
fn most_of_one_kind_is_doubted_however_many_there_are_of_the_others() {
    let three = Policy {
        days: 3,
        ..Policy::default()
    };
    let hourly = (0..60).rev().map(|hours| Candidate {
        kind: BackupKind::Config,
        ..aged(hours)
    });
    let store: Vec<Candidate> = nightly(30).into_iter().chain(hourly).collect();
    let why = doubted(three, now(), &store).unwrap();
    assert!(why.contains("27 of 30 cluster backups"), "{why}");
}

#[test]
fn a_clock_that_jumped_is_doubted_in_either_direction() {
    let ahead = now() + SignedDuration::from_hours(60 * 24);
    let why = doubted(Policy::default(), ahead, &nightly(30)).unwrap();
    assert!(why.contains("29 of 30") && why.contains("jumped"), "{why}");
    // A small number of backups does not justify trust: after an unusually long pause, a single deletion is enough to
    // ask.
    let weekly: Vec<Candidate> = (0..3).rev().map(|week| aged(week * 7 * 24 + 1)).collect();
    let year = now() + SignedDuration::from_hours(365 * 24);
    let why = doubted(Policy::default(), year, &weekly).unwrap();
    assert!(why.contains("2 of 3") && why.contains("jumped"), "{why}");
    let back = now() - SignedDuration::from_hours(5);
    let mut store = nightly(30);
    let why = doubted(Policy::default(), back, &store).unwrap();
    assert!(
        why.contains("4 h after") && why.contains(store[29].id.as_str()),
        "{why}"
    );
    // A misdated backup no longer matters once the operator has pinned it.
    store[29].pinned = true;
    store[28].created = Some(back);
    assert_eq!(doubted(Policy::default(), back, &store), None);
    // Small differences between the clocks of two machines are normal.
    let little = store[28].created.unwrap() - SignedDuration::from_secs(20);
    assert_eq!(doubted(Policy::default(), little, &store), None);
}

#[test]
fn clocks_may_differ_by_a_minute_and_no_more() {
    let store = [aged(0)];
    let before = |seconds| doubted(Policy::default(), now() - SignedDuration::from_secs(seconds), &store);
    assert_eq!(before(60), None);
    assert!(before(61).unwrap().contains("61 s after"));
}

#[test]
fn a_backup_of_this_very_second_is_not_from_the_future() {
    let decisions = decide(now(), &Policies::default(), &[aged(0)]);
    assert_eq!(
        decisions[0].reasons,
        ["younger than 30 days", "the last good backup of its kind"]
    );
}

#[test]
fn a_pause_is_usual_up_to_three_times_the_median_of_those_before() {
    let day = 24;
    // Two of one day do not make a month unusual.
    let monthly = [120 * day + 1, 120 * day, 90 * day, 60 * day, 30 * day].map(aged);
    let policy = Policy {
        days: 100,
        ..Policy::default()
    };
    let after = |days: i64| doubted(policy, now() + SignedDuration::from_hours(days * day), &monthly);
    assert_eq!(after(60), None);
    assert!(after(61).unwrap().contains("91 days old"));
}

#[test]
fn a_length_of_time_is_told_in_the_unit_that_tells_most() {
    let told = |minutes: i64| lasting(SignedDuration::from_mins(minutes));
    assert_eq!([1, 2, 119, 120].map(told), ["60 s", "2 min", "119 min", "2 h"]);
    assert_eq!([47 * 60, 48 * 60, 80 * 60].map(told), ["47 h", "2 days", "3 days"]);
}

#[test]
fn a_condition_is_a_word_in_lists() {
    let words = [
        Condition::Incomplete,
        Condition::Damaged,
        Condition::Unclean,
        Condition::Good,
    ]
    .map(Condition::as_str);
    assert_eq!(words, ["damaged", "damaged", "unclean", "good"]);
}

fn any_candidate() -> impl Strategy<Value = Candidate> {
    let condition = prop_oneof![
        1 => Just(Condition::Incomplete),
        1 => Just(Condition::Damaged),
        1 => Just(Condition::Unclean),
        3 => Just(Condition::Good)
    ];
    let rarely = || prop::bool::weighted(0.1);
    let flags = (rarely(), rarely(), prop::bool::weighted(0.9));
    (-50i64..20_000, 0usize..3, condition, flags).prop_map(|(hours, kind, condition, (pinned, in_use, dated))| {
        let aged = aged(hours);
        Candidate {
            kind: BackupKind::ALL[kind],
            pinned,
            condition,
            in_use,
            created: aged.created.filter(|_| dated),
            ..aged
        }
    })
}

fn any_policy() -> impl Strategy<Value = Policy> {
    (0u32..100, 0u32..5, 0u32..5, 0u32..5, 0u32..5, 0u32..5).prop_map(
        |(days, keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly)| Policy {
            days,
            keep_last,
            keep_hourly,
            keep_daily,
            keep_weekly,
            keep_monthly,
        },
    )
}

proptest! {
    #[test]
    fn whatever_the_policy_something_good_of_every_kind_is_left(
        policy in any_policy(),
        candidates in prop::collection::vec(any_candidate(), 0..30),
    ) {
        let keeps = kept(policy, &candidates);
        for (candidate, keep) in candidates.iter().zip(&keeps) {
            let is_future = candidate.created.is_some_and(|created| created > now());
            let protected = candidate.pinned || candidate.in_use || candidate.created.is_none() || is_future;
            prop_assert!(*keep || !protected);
        }
        for kind in BackupKind::ALL {
            for least in [Condition::Incomplete, Condition::Damaged, Condition::Unclean, Condition::Good] {
                // The newest backup of at least this condition is the last one if all better ones are lost.
                let of_kind = |c: &Candidate| c.kind == kind && c.condition >= least;
                let past = |c: &Candidate| c.created.is_some_and(|created| created <= now());
                let left = candidates.iter().zip(&keeps).any(|(c, keep)| of_kind(c) && past(c) && *keep);
                prop_assert!(left || !candidates.iter().any(|c| of_kind(c) && past(c)));
            }
        }
    }

    #[test]
    fn a_greater_number_never_deletes_more_and_a_second_time_deletes_nothing(
        policy in any_policy(),
        which in 0usize..6,
        candidates in prop::collection::vec(any_candidate(), 0..30),
    ) {
        let keeps = kept(policy, &candidates);
        let mut greater = policy;
        let Policy { days, keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly } = &mut greater;
        let number = [days, keep_last, keep_hourly, keep_daily, keep_weekly, keep_monthly];
        for (at, number) in number.into_iter().enumerate() {
            *number += u32::from(at == which);
        }
        for (less, more) in keeps.iter().zip(kept(greater, &candidates)) {
            prop_assert!(more || !less);
        }
        let left: Vec<Candidate> = candidates.into_iter().zip(&keeps).filter(|(_, keep)| **keep).map(|(c, _)| c).collect();
        prop_assert!(kept(policy, &left).into_iter().all(|keep| keep));
    }
}

#[test]
fn an_incomplete_backup_is_not_one_of_the_last() {
    let mut candidates = [aged(50 * 24), aged(40 * 24)];
    candidates[1].condition = Condition::Incomplete;
    assert_eq!(
        kept(
            Policy {
                keep_last: 2,
                ..Policy::default()
            },
            &candidates
        ),
        [true, false]
    );
}

/// Ten nightly cold backups, and then a hundred instant ones.
fn of_both_modes(cold: Policy) -> (Policies, Vec<Candidate>) {
    let instant = Policy {
        days: 0,
        keep_last: 99,
        ..Policy::default()
    };
    let by_mode = Some(ByMode {
        cold: [cold; 2],
        instant: [instant; 2],
    });
    let nightly = (5..15).rev().map(|days| aged(days * 24));
    let hourly = (0..100).rev().map(|hours| Candidate {
        instant: true,
        ..aged(hours)
    });
    (
        Policies {
            by_mode,
            ..Policies::default()
        },
        nightly.chain(hourly).collect(),
    )
}

#[test]
fn instant_backups_displace_no_cold_one_if_they_are_counted_apart() {
    for (keep_last, expected) in [(0, vec![9, 11, 12]), (2, vec![8, 9, 11])] {
        let cold = Policy {
            days: 1,
            keep_last,
            ..Policy::default()
        };
        let (apart, candidates) = of_both_modes(cold);
        let decisions = decide(now(), &apart, &candidates);
        let first: Vec<usize> = (0..).filter(|at: &usize| decisions[*at].keep).take(3).collect();
        assert_eq!(first, expected);
        assert!(!kept(cold, &candidates)[9]);
    }
}

#[test]
fn many_instant_backups_do_not_hide_that_most_cold_ones_expire() {
    let doubted = |days| {
        let (apart, candidates) = of_both_modes(Policy {
            days,
            ..Policy::default()
        });
        doubt(now(), &apart, &candidates, &decide(now(), &apart, &candidates), None)
    };
    assert!(doubted(1).unwrap().contains("9 of 10 cold"));
    assert_eq!(doubted(30), None);
}
