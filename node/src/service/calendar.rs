//! Evaluates the cron expressions of jobs and schedules.
//!
//! Invariants: only a node that proposes calls this, never one that applies. The time zone rules are those that are
//! compiled in. No search goes beyond [`HORIZON_YEARS`].

use std::iter::successors;

use croner::{
    Cron,
    errors::CronError,
    parser::{CronParser, FixedTimeRule, Year},
};
use jiff::{ZonedDateTime, tz::TimeZone};
use lockstep_model::{
    Timestamp,
    calendar::{Calendar, MAX_CATCH_UP, MAX_CRON_BYTES, MAX_TIME_ZONE_BYTES},
};

use crate::error::fault::Fault;

/// How far a search looks ahead or back: far enough for a Monday on 29 February. Without a bound, an expression that only
/// names the hour that summer time leaves out would be searched for seconds.
const HORIZON_YEARS: i16 = 30;
/// Most skipped times that are counted at once, because each has to be computed.
const MAX_COUNTED: usize = 10_000;
const CRON_FORM: &str =
    "must be the five fields of cron, such as `0 2 * * MON-FRI`, or six with the seconds first";
const CRON_RANGES: &str = "second and minute 0-59, hour 0-23, day 1-31, month 1-12, weekday 0-7";

/// A calendar that can be searched.
pub(super) struct Times {
    cron: Cron,
    zone: TimeZone,
}

/// The calendar of a request.
#[must_use]
pub(super) fn calendar(cron: String, time_zone: String) -> Calendar {
    let time_zone = match time_zone.is_empty() {
        true => "UTC".to_owned(),
        false => time_zone,
    };
    Calendar { cron, time_zone }
}

/// Checks how many missed times a request wants to catch up on.
///
/// # Errors
/// If they are too many.
pub(super) fn check_catch_up(catch_up: u32) -> Result<u32, Fault> {
    if catch_up > MAX_CATCH_UP {
        let words = format!("must be at most {MAX_CATCH_UP} with a cron expression");
        return Err(Fault::invalid("catch_up", words));
    }
    Ok(catch_up)
}

impl Times {
    /// For searches around `now`.
    ///
    /// # Errors
    /// If the expression or the time zone is not valid.
    pub(super) fn new(calendar: &Calendar, now: Timestamp) -> Result<Self, Fault> {
        let name = Some(&calendar.time_zone).filter(|name| name.len() <= MAX_TIME_ZONE_BYTES);
        let zone = name.and_then(|name| TimeZone::get(name).ok());
        let zone = zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
            Fault::invalid("time_zone", "must be a name such as Europe/Berlin, or UTC")
        })?;
        if calendar.cron.len() > MAX_CRON_BYTES || !calendar.cron.is_ascii() {
            let words = format!("{CRON_FORM}, in at most {MAX_CRON_BYTES} bytes of ASCII");
            return Err(Fault::invalid("cron", words));
        }
        let invalid = |error: CronError| {
            let words = if let CronError::ComponentError(why) = &error {
                format!("{CRON_FORM}: {CRON_RANGES} ({why})")
            } else {
                format!("{CRON_FORM} ({error})")
            };
            Fault::invalid("cron", words)
        };
        // As in Vixie cron, a list of hours is as fixed as one hour when summer time changes.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let parser = parser.year(Year::Disallowed).build();
        let mut cron = parser.parse(&calendar.cron).map_err(invalid)?;
        let year = zoned(now, &zone).map_or(0, |now| now.year());
        let (from, to) = (year - HORIZON_YEARS, year + HORIZON_YEARS);
        let horizon = format!("* * * * * * {from}-{to}").parse::<Cron>();
        cron.pattern.years = horizon.map_err(invalid)?.pattern.years;
        Ok(Self { cron, zone })
    }

    /// The first time after this one.
    ///
    /// # Errors
    /// If there is none, as on 30 February.
    pub(super) fn after(&self, time: Timestamp) -> Result<Timestamp, Fault> {
        let from = zoned(time, &self.zone);
        let found = from.and_then(|from| self.cron.find_next_occurrence(&from, false).ok());
        let found = found.as_ref().and_then(unix).filter(|found| *found > time);
        found.ok_or_else(|| {
            let words = format!("names no time in the next {HORIZON_YEARS} years");
            Fault::invalid("cron", words)
        })
    }

    /// The last time that is not after this one.
    #[must_use]
    pub(super) fn at_or_before(&self, time: Timestamp) -> Option<Timestamp> {
        let from = zoned(time, &self.zone)?;
        let found = self.cron.find_previous_occurrence(&from, true).ok()?;
        unix(&found).filter(|found| *found <= time)
    }

    /// This time, and all after it.
    pub(super) fn starting_at(&self, first: Timestamp) -> impl Iterator<Item = Timestamp> {
        successors(Some(first), |time| self.after(*time).ok())
    }

    /// The first time from `next` on that at most `catch_up` others have followed by `now`, and how many come before it.
    #[must_use]
    pub(super) fn skip_missed(
        &self,
        next: Timestamp,
        now: Timestamp,
        catch_up: u32,
    ) -> (Timestamp, u64) {
        let catch_up = catch_up as usize;
        let mut due = self.starting_at(next).take_while(|time| *time <= now);
        if due.nth(catch_up.saturating_add(1)).is_none() {
            return (next, 0);
        }
        let before = |time: &Timestamp| self.at_or_before(Timestamp(time.0.checked_sub(1)?));
        let oldest = successors(self.at_or_before(now), before).nth(catch_up);
        let oldest = oldest.map_or(next, |oldest| oldest.max(next));
        let skipped = self.starting_at(next).take_while(|time| *time < oldest);
        (oldest, skipped.take(MAX_COUNTED).count() as u64)
    }
}

/// Without its fraction of a second, which cron does not know.
fn zoned(time: Timestamp, zone: &TimeZone) -> Option<ZonedDateTime> {
    let time = jiff::Timestamp::from_second(i64::try_from(time.0 / 1_000).ok()?).ok()?;
    Some(time.to_zoned_datetime(zone.clone()))
}

fn unix(time: &ZonedDateTime) -> Option<Timestamp> {
    let millis = u64::try_from(time.timestamp().as_millisecond());
    millis.ok().map(Timestamp)
}

#[cfg(test)]
mod tests {
    use lockstep_model::Millis;

    use super::*;

    const MINUTE: u64 = 60_000;
    /// 2027-03-28 01:00 UTC: in Berlin, 02:00 becomes 03:00.
    const SPRING: Timestamp = Timestamp(1_806_195_600_000);
    /// 2027-10-31 01:00 UTC: in Berlin, 03:00 becomes 02:00.
    const AUTUMN: Timestamp = Timestamp(1_824_944_400_000);

    fn times(cron: &str, zone: &str) -> Result<Times, Fault> {
        Times::new(&calendar(cron.to_owned(), zone.to_owned()), SPRING)
    }

    /// The times within 100 minutes of a change, in minutes from it. A search backwards must find the same.
    fn around(change: Timestamp, cron: &str) -> Vec<i64> {
        let times = times(cron, "Europe/Berlin").unwrap();
        let (from, to) = (change.0 - 100 * MINUTE, change.0 + 100 * MINUTE);
        let first = times.after(Timestamp(from)).unwrap();
        let all = times.starting_at(first).take_while(|time| time.0 < to);
        let all: Vec<_> = all.collect();
        let before = |time: &Timestamp| times.at_or_before(Timestamp(time.0 - 1));
        let back = successors(before(&Timestamp(to)), before).take_while(|time| time.0 > from);
        assert!(back.eq(all.iter().rev().copied()), "{cron}");
        let minutes = all.iter().map(|time| time.0.wrapping_sub(change.0));
        minutes.map(|it| it.cast_signed() / 60_000).collect()
    }

    #[test]
    fn a_fixed_time_comes_once_on_both_days_and_a_wildcard_follows_real_time() {
        let expected: [(_, &[i64], &[i64]); 4] = [
            ("30 2 * * *", &[0], &[-30]),
            ("30 1,2 * * *", &[-30, 0], &[-90, -30]),
            ("30 * * * *", &[-90, -30, 30, 90], &[-90, -30, 30, 90]),
            ("*/30 2 * * *", &[], &[-60, -30, 0, 30]),
        ];
        for (cron, spring, autumn) in expected {
            assert_eq!(around(SPRING, cron), spring, "{cron}");
            assert_eq!(around(AUTUMN, cron), autumn, "{cron}");
        }
    }

    #[test]
    fn only_the_latest_missed_times_are_kept() {
        let times = times("* * * * *", "").unwrap();
        let at = |minutes| SPRING.plus(Millis(minutes * MINUTE));
        let skip = |now, catch_up| times.skip_missed(at(0), at(now).plus(Millis(1)), catch_up);
        assert_eq!(skip(2, 2), (at(0), 0));
        assert_eq!(skip(3, 2), (at(1), 1));
        assert_eq!(skip(3, 0), (at(3), 3));
        assert_eq!(skip(1_000_000, 5), (at(999_995), MAX_COUNTED as u64));
    }

    #[test]
    fn a_number_out_of_range_is_refused_with_the_ranges() {
        for cron in ["0 0 0 1 1 0", "59 59 23 31 12 7"] {
            assert!(times(cron, "").is_ok(), "{cron}");
        }
        for cron in [
            "60 * * * *",
            "* 24 * * *",
            "* * 32 * *",
            "* * * 13 *",
            "* * * * 8",
        ] {
            let words = times(cron, "").err().unwrap().message;
            assert!(words.contains(CRON_RANGES), "{words}");
        }
    }

    #[test]
    fn what_names_no_time_is_refused() {
        let field = |cron, zone| {
            let found = times(cron, zone).and_then(|times| times.after(SPRING));
            found.err().and_then(|fault| fault.field)
        };
        let long = format!("{}0 * * * *", "0,".repeat(MAX_CRON_BYTES));
        for cron in [
            "",
            "* * * *",
            "0 0 0 1 1 * 2030",
            "*/0 * * * *",
            "60 * * * *",
            "0 0 * * ſun",
            "0 0 30 2 *",
            "* * 2 * 3 0L",
            "@reboot",
            &long,
        ] {
            let field = field(cron, "Europe/Berlin");
            assert_eq!(field.as_deref(), Some("cron"), "{cron}");
        }
        for zone in ["Berlin", "Etc/Unknown", "../UTC"] {
            assert_eq!(field("@daily", zone).as_deref(), Some("time_zone"));
        }
        assert_eq!(field("0 0 29 2 *", "Asia/Kolkata"), None);
    }
}
