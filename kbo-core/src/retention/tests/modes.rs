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
    let is_instant = |kind, mode| {
        let settings = Settings {
            mode,
            ..Settings::default()
        };
        Candidate::planned(BackupId::at(now()), kind, &settings).instant
    };
    assert!(is_instant(BackupKind::Cluster, Mode::Instant));
    assert!(!is_instant(BackupKind::Cluster, Mode::Cold));
    assert!(!is_instant(BackupKind::Config, Mode::Instant));
}
