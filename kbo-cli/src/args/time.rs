//! The times of `--at`, `--since` and `--until`.

use std::str::FromStr;

use jiff::civil::{self, DateTime};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};
use kbo::types::Until;
use kbo::{Error, Outcome};

use super::Command;

impl Command {
    /// Refuses a time that names no zone, unless the machine's zone is UTC. kbo prints UTC and the clock shows local time, so either may
    /// be meant.
    pub(crate) fn check_times(&self) -> Result<(), Error> {
        let times = match self {
            Self::Restore(args) => vec![
                ("--at", args.at),
                ("--until", args.until.as_ref().and_then(Bound::time)),
            ],
            Self::Cat(args) => vec![("--since", args.since), ("--until", args.until)],
            Self::Replay(args) => vec![("--since", args.since), ("--until", args.until)],
            Self::Capture(args) => vec![("--since", args.since)],
            _ => vec![],
        };
        let refusal = times.into_iter().find_map(|(option, time)| time?.refusal(option));
        refusal.map_or(Ok(()), Err)
    }
}

/// A time as it was typed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Time {
    pub(crate) at: Timestamp,
    /// Whether the same words mean another time later.
    pub(crate) is_relative: bool,
    local: Local,
}

/// What the words mean on this machine's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Local {
    /// They name their zone, or the machine's is UTC.
    Same,
    /// This time, at this offset from UTC.
    Other(Timestamp, jiff::tz::Offset),
    /// `TZ` names a zone of which the machine has no rules.
    Unknown,
}

/// What the words mean in one zone.
enum Reading {
    Absolute(Timestamp),
    Ago(Timestamp),
    /// A date and time without a zone.
    Dated(Timestamp),
    /// A time of today or yesterday.
    OfDay(Timestamp),
    /// A time of day alone that is still to come. It may mean yesterday.
    Ahead(Timestamp),
}

impl Time {
    /// `zone` is the machine's, if that is known.
    fn parse(text: &str, now: Timestamp, zone: Option<&TimeZone>) -> Result<Self, &'static str> {
        let read = |zone: &TimeZone| Reading::of(text.trim(), &now.to_zoned_datetime(zone.clone())).ok_or(EXAMPLES);
        let reading = read(&TimeZone::UTC)?;
        let local = match (&reading, zone) {
            (Reading::Absolute(_) | Reading::Ago(_), _) => Local::Same,
            (_, None) => Local::Unknown,
            (_, Some(zone)) if is_utc(zone, reading.at().min(now)) => Local::Same,
            (_, Some(zone)) => {
                let at = read(zone)?.at();
                Local::Other(at, zone.to_offset(at))
            }
        };
        if matches!(reading, Reading::Ahead(_)) && local == Local::Same {
            return Err("that time has not come yet today; add the day, as in \"yesterday 14:30\"");
        }
        Ok(Self {
            at: reading.at(),
            is_relative: !matches!(reading, Reading::Absolute(_) | Reading::Dated(_)),
            local,
        })
    }

    fn refusal(&self, option: &str) -> Option<Error> {
        let (utc, text) = (self.at, format!("{option} names no time zone"));
        let (text, hint) = match self.local {
            Local::Same => return None,
            Local::Other(at, offset) => {
                let local = at.display_with_offset(offset);
                (
                    format!("{text}, so it could mean {local} in this machine's zone, or {utc} in UTC"),
                    format!("write `{option} {local}` or `{option} {utc}`"),
                )
            }
            Local::Unknown => (
                format!("{text}, and this machine does not know the zone in its variable TZ"),
                format!("write `{option} {utc}` for UTC, or put your offset in place of the Z, such as +01:00"),
            ),
        };
        Some(Error::new(Outcome::Usage, text).hint(hint))
    }

    /// The values of `--since` and `--until`.
    pub(crate) fn range(since: Option<Self>, until: Option<Self>) -> (Option<Timestamp>, Option<Timestamp>) {
        (since.map(|time| time.at), until.map(|time| time.at))
    }
}

const EXAMPLES: &str =
    "write a time such as 2026-11-22T03:00:00Z, \"2026-11-22 04:00 +01:00\", \"10 min ago\" or @1795316400";

impl Reading {
    fn of(text: &str, now: &ZonedDateTime) -> Option<Self> {
        let in_zone = |time: DateTime| Some(time.to_zoned_datetime(now.time_zone().clone()).ok()?.timestamp());
        if let Some(seconds) = text.strip_prefix('@') {
            return Timestamp::from_second(seconds.parse().ok()?).ok().map(Self::Absolute);
        }
        let iso = iso_8601(text);
        if let Ok(at) = iso
            .parse()
            .or_else(|_| iso.parse().map(|zoned: ZonedDateTime| zoned.timestamp()))
        {
            return Some(Self::Absolute(at));
        }
        // jiff would ignore the name of a time zone here.
        if let Some(civil) = iso.parse().ok().filter(|_| !text.contains('[')) {
            return in_zone(civil).map(Self::Dated);
        }
        if let Some(clock) = time_of_day(text) {
            let at = in_zone(now.date().to_datetime(clock))?;
            return Some(if at > now.timestamp() {
                Self::Ahead(at)
            } else {
                Self::OfDay(at)
            });
        }
        let text = text.to_lowercase();
        let (day, clock) = match text.split_once(' ').unwrap_or((&text, "00:00")) {
            _ if text == "now" => return Some(Self::Ago(now.timestamp())),
            ("today", clock) => (now.date(), clock),
            ("yesterday", clock) => (now.date().yesterday().ok()?, clock),
            _ => {
                // A backup has no future, so `1h` and `1h ago` are the same.
                let span = text.parse::<Span>().ok().filter(|_| !text.starts_with('+'))?;
                return Some(Self::Ago(now.checked_sub(span.abs()).ok()?.timestamp()));
            }
        };
        in_zone(day.to_datetime(time_of_day(clock)?)).map(Self::OfDay)
    }

    fn at(&self) -> Timestamp {
        let (Self::Absolute(at) | Self::Ago(at) | Self::Dated(at) | Self::OfDay(at) | Self::Ahead(at)) = self;
        *at
    }
}

/// Whether the zone is UTC from this time on. London's is not, even in winter: a script that works now would fail in summer.
fn is_utc(zone: &TimeZone, since: Timestamp) -> bool {
    zone.to_offset(since).is_zero() && zone.following(since).all(|change| change.offset().is_zero())
}

/// The machine's zone. One that sets none, like most containers, runs in UTC.
fn zone_of_machine() -> Option<TimeZone> {
    let names_none = || std::env::var_os("TZ").is_none_or(|name| name == "Etc/UTC");
    TimeZone::try_system()
        .ok()
        .or_else(|| names_none().then_some(TimeZone::UTC))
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
        Self::parse(text, kbo::cli::types::now(), zone_of_machine().as_ref())
    }
}

/// Where a restored topic ends. Digits alone are an offset, never a date.
#[derive(Debug, Clone)]
pub(crate) enum Bound {
    Exact(Until),
    Time(Time),
}

impl Bound {
    fn parse(text: &str, time: Result<Time, &'static str>) -> Result<Self, &'static str> {
        if time_of_day(text.trim()).is_none() {
            let exact = text.parse().map(Self::Exact);
            return exact.or_else(|why| time.map(Self::Time).map_err(|_| why));
        }
        // Outside UTC it is refused as a time, with the complete ones.
        if text.matches(':').count() == 1 && !time.is_ok_and(|time| time.local != Local::Same) {
            return Err("that could be a time, or a partition and its offset; write it as in \"today 14:30\" or 14=30");
        }
        time.map(Self::Time)
    }

    fn time(&self) -> Option<Time> {
        match self {
            Self::Exact(_) => None,
            Self::Time(time) => Some(*time),
        }
    }

    pub(crate) fn until(&self) -> Until {
        match self {
            Self::Exact(until) => until.clone(),
            Self::Time(time) => time.at.into(),
        }
    }
}

impl FromStr for Bound {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text, text.parse())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_in(zone: &str, text: &str) -> Result<Time, &'static str> {
        let zone = TimeZone::posix(zone).unwrap();
        Time::parse(text, "2026-11-22T12:00:00Z".parse().unwrap(), Some(&zone))
    }

    #[test]
    fn times_without_a_zone_are_taken_only_in_utc_and_spans_go_back_from_now() {
        let parse = |text| parse_in("UTC0", text).ok();
        for (text, expected, lacks_zone) in [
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
            assert!(time.refusal("--at").is_none(), "{text}");
            for zone in ["CET-1", "GMT0BST,M3.5.0/1,M10.5.0"] {
                let refusal = parse_in(zone, text).unwrap().refusal("--at");
                assert_eq!(refusal.is_some(), lacks_zone, "{text} in {zone}");
            }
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
    fn each_reading_in_a_refusal_has_the_day_of_its_own_zone() {
        for (text, local, utc) in [
            ("yesterday 14:30", "2026-11-22T14:30:00+13:00", "2026-11-21T14:30:00Z"),
            ("0:30:05.25", "2026-11-23T00:30:05.25+13:00", "2026-11-22T00:30:05.25Z"),
            ("14:30", "2026-11-23T14:30:00+13:00", "2026-11-22T14:30:00Z"),
        ] {
            let refusal = parse_in("NZDT-13", text).unwrap().refusal("--at").unwrap();
            assert_eq!(refusal.hint, Some(format!("write `--at {local}` or `--at {utc}`")));
        }
    }

    #[test]
    fn a_bound_is_a_time_only_if_it_cannot_be_an_offset() {
        let parse = |text| Bound::parse(text, parse_in("UTC0", text));
        assert!(matches!(parse("1795316400"), Ok(Bound::Exact(Until::Offset(_)))));
        for text in ["@1795316400", "00:00:00", "today 0:00"] {
            assert!(matches!(parse(text), Ok(Bound::Time(_))), "{text}");
        }
        assert!(parse("0:00").is_err());
    }
}
