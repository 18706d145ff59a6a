//! Cold and instant backups, counted apart.

use super::*;

#[test]
fn backups_of_configuration_keep_their_own_policy() {
    let days = |days| Policy {
        days,
        ..Policy::default()
    };
    let by_mode = Some(ByMode {
        cold: [days(1), days(2)],
        instant: [days(3), days(4)],
    });
    let policies = Policies {
        by_mode,
        ..policies(days(5))
    };
    let of = |kind| [false, true].map(|is_instant| policies.of_mode(kind, is_instant).days);
    let kinds = [BackupKind::Cluster, BackupKind::Data, BackupKind::Config];
    assert_eq!(kinds.map(of), [[1, 3], [2, 4], [5, 5]]);
}

#[test]
fn a_planned_backup_is_instant_if_it_freezes_the_cluster() {
    let planned = |kind, operation, mode| {
        let settings = Settings {
            mode,
            ..Settings::default()
        };
        let planned = Candidate::planned(BackupId::at(now()), kind, operation, &settings);
        (planned.instant, planned.mode_chosen)
    };
    let (cluster, cold) = (BackupKind::Cluster, Some(crate::plan::Mode::Cold));
    assert_eq!(planned(cluster, Operation::InstantBackup, None), (true, true));
    assert_eq!(planned(cluster, Operation::ColdBackup, cold), (false, false));
    assert_eq!(planned(BackupKind::Config, Operation::HotBackup, None), (false, false));
}

#[test]
fn a_backup_whose_mode_kbo_chose_stays_while_either_table_keeps_it() {
    let [short, long] = [1, 14].map(|days| {
        [Policy {
            days,
            ..Policy::default()
        }; 2]
    });
    for (cold, instant, is_instant) in [(long, short, true), (short, long, false)] {
        let policies = Policies {
            by_mode: Some(ByMode { cold, instant }),
            ..Policies::default()
        };
        let candidates =
            [(20, true), (6, false), (5, true), (2, false), (0, true)].map(|(days, mode_chosen)| Candidate {
                instant: is_instant,
                mode_chosen,
                ..aged(24 * days)
            });
        let decisions = decide(now(), &policies, &candidates);
        let kept = Vec::from_iter(decisions.iter().map(|decision| decision.keep));
        // The last one of a named mode stays in any case.
        assert_eq!(kept, [false, false, true, true, true]);
        assert_eq!(decisions[0].reasons, ["older than 14 days"]);
    }
}

#[test]
fn backups_whose_mode_kbo_chose_do_not_push_out_a_cold_one() {
    let last_two = [Policy {
        days: 1,
        keep_last: 2,
        ..Policy::default()
    }; 2];
    let by_mode = Some(ByMode {
        cold: last_two,
        instant: last_two,
    });
    let policies = Policies {
        by_mode,
        ..Policies::default()
    };
    let candidates = [(6, false), (5, false), (4, true), (3, true), (2, true)].map(|(days, is_chosen)| Candidate {
        instant: is_chosen,
        mode_chosen: is_chosen,
        ..aged(24 * days)
    });
    let kept = Vec::from_iter(decide(now(), &policies, &candidates).iter().map(|one| one.keep));
    assert_eq!(kept, [true, true, false, true, true]);
}
