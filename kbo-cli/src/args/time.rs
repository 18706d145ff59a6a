//! The times of `--at`, `--since` and `--until`.

use std::str::FromStr;

use jiff::civil::{self, DateTime};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, Zoned};
use kbo::types::Until;

use crate::output;

/// A time as it was typed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Time {
    pub(crate) at: Timestamp,
    /// Whether the same words mean another time later.
    pub(crate) is_relative: bool,
    lacks_zone: bool,
}

impl Time {
    fn parse(text: &str, now: Timestamp) -> Option<Self> {
        let (text, now) = (text.trim(), now.to_zoned(TimeZone::UTC));
        let time = |at, is_relative, lacks_zone| {
            Some(Self {
                at,
                is_relative,
                lacks_zone,
            })
        };
        let in_utc = |time: DateTime| Some(time.to_zoned(TimeZone::UTC).ok()?.timestamp());
        if let Some(seconds) = text.strip_prefix('@') {
            return time(Timestamp::from_second(seconds.parse().ok()?).ok()?, false, false);
        }
        let iso = iso_8601(text);
        if let Ok(at) = iso
            .parse()
            .or_else(|_| iso.parse().map(|zoned: Zoned| zoned.timestamp()))
        {
            return time(at, false, false);
        }
        // jiff would ignore the name of a time zone here.
        if let Some(civil) = iso.parse().ok().filter(|_| !text.contains('[')) {
            return time(in_utc(civil)?, false, true);
        }
        // One that is still to come may mean yesterday, or another zone.
        if let Some(clock) = time_of_day(text) {
            let at = in_utc(now.date().to_datetime(clock)).filter(|at| *at <= now.timestamp())?;
            return time(at, true, true);
        }
        let text = text.to_lowercase();
        let (day, clock) = match text.split_once(' ').unwrap_or((&text, "00:00")) {
            _ if text == "now" => return time(now.timestamp(), true, false),
            ("today", clock) => (now.date(), clock),
            ("yesterday", clock) => (now.date().yesterday().ok()?, clock),
            _ => {
                // A backup has no future, so `1h` and `1h ago` are the same.
                let span = text.parse::<Span>().ok().filter(|_| !text.starts_with('+'))?;
                return time(now.checked_sub(span.abs()).ok()?.timestamp(), true, false);
            }
        };
        time(in_utc(day.to_datetime(time_of_day(clock)?))?, true, true)
    }

    /// What to tell somebody in this zone, who may have meant the local time.
    fn note(&self, zone: &TimeZone) -> Option<String> {
        let (at, offset) = (self.at, zone.to_offset(self.at));
        let local = TimeZone::UTC.to_datetime(at).to_zoned(zone.clone()).ok()?;
        let local = local.strftime("%Y-%m-%dT%H:%M:%S%:z");
        (self.lacks_zone && offset.seconds() != 0)
            .then(|| format!("has no time zone and is taken as UTC, {at}; for local time write {local}"))
    }

    /// The value of an option. Prints a note if it is not in the local zone without saying so.
    pub(crate) fn told(self, option: &str) -> Timestamp {
        if let Some(note) = self.note(&TimeZone::system()) {
            output::error_line(&format!("note: {option} {note}"));
        }
        self.at
    }

    /// The values of both options.
    pub(crate) fn range(since: Option<Self>, until: Option<Self>) -> (Option<Timestamp>, Option<Timestamp>) {
        (
            since.map(|time| time.told("--since")),
            until.map(|time| time.told("--until")),
        )
    }
}

/// Joins the zone to a date and time, and gives the hour two digits.
fn iso_8601(text: &str) -> String {
    let text = text.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    match text.split_once([' ', 'T']) {
        Some((day, clock)) if clock.find(':') == Some(1) => format!("{day}T0{clock}"),
        _ => text,
    }
}

fn time_of_day(text: &str) -> Option<civil::Time> {
    let mut forms = ["%H:%M", "%H:%M:%S%.f"].iter();
    forms.find_map(|form| civil::Time::strptime(form, text.replace(',', ".")).ok())
}

impl FromStr for Time {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text, kbo::types::now()).ok_or(match time_of_day(text.trim()) {
            Some(_) => "that time has not come yet today in UTC; add the day, as in \"yesterday 14:30\" or \"2026-11-22 14:30 +01:00\"",
            None => "write a time such as 2026-11-22T03:00:00Z, \"2026-11-22 04:00 +01:00\", 2026-11-22, \"yesterday 14:30\", \"10 min ago\" or @1795316400",
        })
    }
}

/// Where a restored topic ends. Digits alone are an offset, never a date.
#[derive(Debug, Clone)]
pub(crate) enum Bound {
    Exact(Until),
    Time(Time),
}

impl Bound {
    pub(crate) fn told(&self) -> Until {
        match self {
            Self::Exact(until) => until.clone(),
            Self::Time(time) => time.told("--until").into(),
        }
    }
}

impl FromStr for Bound {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if time_of_day(text.trim()).is_some() {
            return match text.matches(':').count() {
                1 => {
                    Err("that could be a time, or a partition and its offset; write it as in \"today 14:30\" or 14=30")
                }
                _ => text.parse().map(Self::Time),
            };
        }
        let exact = text.parse().map(Self::Exact);
        exact.or_else(|why| text.parse().map(Self::Time).map_err(|_| why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_in_utc_unless_they_name_a_zone_and_spans_go_back_from_now() {
        let parse = |text| Time::parse(text, "2026-11-22T12:00:00Z".parse().unwrap());
        for (text, expected, is_noted) in [
            ("2026-11-22T04:00:00+01:00", "22T03:00", false),
            ("2026-11-22 03:00 UTC", "22T03:00", false),
            ("2026-11-22 03:00", "22T03:00", true),
            ("2026-11-22", "22T00:00", true),
            ("2026-11-22 03:00:00 +0000", "22T03:00", false),
            ("2026-11-22 04:00:00 +01:00", "22T03:00", false),
            ("2026-11-22 1:00 -02", "22T03:00", false),
            ("2026-11-22 3:00", "22T03:00", true),
            ("@1795316400", "22T03:00", false),
            ("9:30", "22T09:30", true),
            ("09:30:00", "22T09:30", true),
            ("09:30:00,000", "22T09:30", true),
            ("09:30:00.000", "22T09:30", true),
            ("1h", "22T11:00", false),
            ("1h30m", "22T10:30", false),
            ("2 days ago", "20T12:00", false),
            ("Yesterday", "21T00:00", true),
            ("today 9:30", "22T09:30", true),
        ] {
            let time = parse(text).unwrap();
            assert_eq!(time.at.to_string(), format!("2026-11-{expected}:00Z"), "{text}");
            assert_eq!(
                time.note(&TimeZone::fixed(jiff::tz::offset(1))).is_some(),
                is_noted,
                "{text}"
            );
            assert_eq!(time.note(&TimeZone::UTC), None);
        }
        for text in [
            "",
            "5",
            "+1h",
            "soon",
            "14:30",
            "14:30:00",
            "1795316400",
            "@1795316400000",
            "2026-11-22 +01:00",
            "2026-11-22 3:00 PM",
            "2026-11-22 03:00 CET",
            "2026-11-22 03:00 UTC+1",
            "today 9:30+02:00",
            "2026-11-22T03:00[Nowhere]",
            "19000 years",
        ] {
            assert!(parse(text).is_none(), "{text}");
        }
    }

    #[test]
    fn a_bound_is_a_time_only_if_it_cannot_be_an_offset() {
        assert!(matches!("1795316400".parse(), Ok(Bound::Exact(Until::Offset(_)))));
        for text in ["@1795316400", "00:00:00", "today 0:00"] {
            assert!(matches!(text.parse(), Ok(Bound::Time(_))), "{text}");
        }
        assert!("0:00".parse::<Bound>().is_err());
    }
}
