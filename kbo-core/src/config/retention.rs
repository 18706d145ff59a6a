//! `[retention]`: how long backups are kept.

use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::validate::value;
use crate::backups::retention::{ByMode, Policies, Policy};

/// `[retention]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawRetention {
    /// Keep every backup for this number of days. Default 30.
    pub days: Option<u32>,
    /// Keep at least this number of newest backups, whatever their age. Default 0.
    pub keep_last: Option<u32>,
    /// Keep the newest backup of each hour, for this number of hours. Default 0.
    pub keep_hourly: Option<u32>,
    /// Keep the newest backup of each day, for this number of days. Default 0.
    pub keep_daily: Option<u32>,
    /// Keep the newest backup of each week, for this number of weeks. Default 0.
    pub keep_weekly: Option<u32>,
    /// Keep the newest backup of each month, for this number of months. Default 0.
    pub keep_monthly: Option<u32>,
    /// Overrides for backups of configuration and data.
    #[serde(default)]
    pub cluster: RawPolicy,
    /// Overrides for backups of configuration alone.
    #[serde(default)]
    pub config: RawPolicy,
    /// Overrides for backups of data alone.
    #[serde(default)]
    pub data: RawPolicy,
    /// Overrides for cold backups, which are then counted apart from instant ones. They win over those for a kind.
    pub cold: Option<RawPolicy>,
    /// The same for instant backups. Here `days` may be 0 if another rule keeps some.
    pub instant: Option<RawPolicy>,
}

/// `[retention.cluster]`, `[retention.config]`, `[retention.data]`, `[retention.cold]` and `[retention.instant]`
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RawPolicy {
    /// Keep every backup of this kind for this number of days. Default: that of `[retention]`.
    pub days: Option<u32>,
    /// Keep at least this number of newest backups, whatever their age. Default: that of `[retention]`.
    pub keep_last: Option<u32>,
    /// Keep the newest backup of each hour, for this number of hours. Default: that of `[retention]`.
    pub keep_hourly: Option<u32>,
    /// Keep the newest backup of each day, for this number of days. Default: that of `[retention]`.
    pub keep_daily: Option<u32>,
    /// Keep the newest backup of each week, for this number of weeks. Default: that of `[retention]`.
    pub keep_weekly: Option<u32>,
    /// Keep the newest backup of each month, for this number of months. Default: that of `[retention]`.
    pub keep_monthly: Option<u32>,
}

/// Validates the policies. `days_alias` is `storage.retention_days`, the former name of `retention.days`.
pub(super) fn policies(raw: &RawRetention, days_alias: Option<u32>) -> Result<Policies, ConfigError> {
    if let (Some(days), Some(alias)) = (raw.days, days_alias)
        && days != alias
    {
        let why = format!("retention.days is {days}");
        return Err(value("storage.retention_days", alias, &why, "only retention.days"));
    }
    let default = Policy::default();
    let general = Policy {
        days: raw.days.or(days_alias).unwrap_or(default.days),
        keep_last: raw.keep_last.unwrap_or(default.keep_last),
        keep_hourly: raw.keep_hourly.unwrap_or(default.keep_hourly),
        keep_daily: raw.keep_daily.unwrap_or(default.keep_daily),
        keep_weekly: raw.keep_weekly.unwrap_or(default.keep_weekly),
        keep_monthly: raw.keep_monthly.unwrap_or(default.keep_monthly),
    };
    let own = |raw: &RawPolicy, general: Policy| Policy {
        days: raw.days.unwrap_or(general.days),
        keep_last: raw.keep_last.unwrap_or(general.keep_last),
        keep_hourly: raw.keep_hourly.unwrap_or(general.keep_hourly),
        keep_daily: raw.keep_daily.unwrap_or(general.keep_daily),
        keep_weekly: raw.keep_weekly.unwrap_or(general.keep_weekly),
        keep_monthly: raw.keep_monthly.unwrap_or(general.keep_monthly),
    };
    let (cluster, data) = (own(&raw.cluster, general), own(&raw.data, general));
    let of_mode = |raw: Option<&RawPolicy>| [cluster, data].map(|kind| raw.map_or(kind, |raw| own(raw, kind)));
    let (cold, instant) = (of_mode(raw.cold.as_ref()), of_mode(raw.instant.as_ref()));
    let policies = Policies {
        cluster,
        config: own(&raw.config, general),
        data,
        by_mode: (raw.cold.is_some() || raw.instant.is_some()).then_some(ByMode { cold, instant }),
    };
    let days = [
        ("retention.days", general.days),
        ("retention.cluster.days", policies.cluster.days),
        ("retention.config.days", policies.config.days),
        ("retention.data.days", policies.data.days),
        ("retention.cold.days", cold[0].days),
    ];
    match days.into_iter().find(|(_, days)| *days == 0) {
        Some((_, _)) if days_alias == Some(0) => Err(no_days("storage.retention_days")),
        Some((key, _)) => Err(no_days(key)),
        None if instant.contains(&Policy { days: 0, ..default }) => {
            let instead = "a number of days, or keep_last = 120 beside it";
            Err(value(
                "retention.instant.days",
                0,
                "no other rule keeps instant backups",
                instead,
            ))
        }
        None => Ok(policies),
    }
}

fn no_days(key: &str) -> ConfigError {
    value(key, 0, "must be at least 1", "a number of days such as 30")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kinds_own_numbers_win_and_the_older_name_still_counts() {
        let mut raw = RawRetention {
            keep_last: Some(2),
            keep_hourly: Some(48),
            ..RawRetention::default()
        };
        (raw.config.days, raw.data.keep_hourly) = (Some(7), Some(0));
        let policies = policies(&raw, Some(90)).unwrap();
        assert_eq!(
            (policies.cluster.days, policies.config.days, policies.data.days),
            (90, 7, 90)
        );
        assert_eq!((policies.config.keep_last, policies.cluster.keep_daily), (2, 0));
        assert_eq!((policies.cluster.keep_hourly, policies.data.keep_hourly), (48, 0));
    }

    #[test]
    fn a_mode_wins_over_a_kind_and_only_instant_backups_do_without_days() {
        let mut raw = RawRetention::default();
        assert_eq!(policies(&raw, None).unwrap().by_mode, None);
        (raw.data.days, raw.data.keep_daily) = (Some(7), Some(3));
        raw.instant.get_or_insert_default().days = Some(0);
        assert!(
            policies(&raw, None)
                .unwrap_err()
                .to_string()
                .contains("retention.instant.days")
        );
        raw.instant.get_or_insert_default().keep_last = Some(120);
        let found = policies(&raw, None).unwrap();
        let instant = found.of_mode(crate::manifest::BackupKind::Data, true);
        assert_eq!((instant.days, instant.keep_last, instant.keep_daily), (0, 120, 3));
        assert_eq!(*found.of_mode(crate::manifest::BackupKind::Data, false), found.data);
        raw.cold = raw.instant.clone();
        assert!(
            policies(&raw, None)
                .unwrap_err()
                .to_string()
                .contains("retention.cold.days")
        );
    }

    #[test]
    fn no_days_and_two_opinions_are_refused() {
        let zero = RawRetention {
            days: Some(0),
            ..RawRetention::default()
        };
        assert!(
            policies(&zero, None)
                .unwrap_err()
                .to_string()
                .contains("retention.days")
        );
        let text = policies(&RawRetention::default(), Some(0)).unwrap_err().to_string();
        assert!(text.contains("storage.retention_days"), "{text}");
        let seven = RawRetention {
            days: Some(7),
            ..RawRetention::default()
        };
        assert!(policies(&seven, Some(30)).is_err());
        assert!(policies(&seven, Some(7)).is_ok());
    }
}
