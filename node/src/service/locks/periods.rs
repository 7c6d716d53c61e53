//! Finds the next period of a job that has a calendar.
//!
//! Invariant: the shard still decides whether that period is due, and never begins a completed one. So a wrong clock or
//! a stale progress here runs nothing early or twice.

use lockstep_model::{
    Timestamp,
    calendar::Calendar,
    locks::schedule::{CalendarPeriod, JobProgress},
};

use crate::{error::fault::Fault, service::calendar::Times};

/// What a job's runner has asked for.
pub(super) struct PeriodRequest {
    pub(super) calendar: Calendar,
    pub(super) catch_up: u32,
    pub(super) start_with_next: bool,
}

/// The oldest period that is neither completed nor too old.
pub(super) fn next(
    wanted: PeriodRequest,
    job: Option<&JobProgress>,
    now: Timestamp,
) -> Result<CalendarPeriod, Fault> {
    let times = Times::new(&wanted.calendar, now)?;
    let next = match job.filter(|job| !job.is_new(now)) {
        Some(job) => following(&times, job)?,
        None => match times.at_or_before(now).filter(|_| !wanted.start_with_next) {
            Some(current) => current,
            None => times.after(now)?,
        },
    };
    let (start, skipped) = times.skip_missed(next, now, wanted.catch_up);
    Ok(CalendarPeriod {
        calendar: wanted.calendar,
        start,
        length: times.after(start)?.since(start),
        skipped,
    })
}

/// If the calendar has changed, the time nearest to the end of the completed period neither repeats that period nor
/// leaves one out. Otherwise it is that end.
fn following(times: &Times, job: &JobProgress) -> Result<Timestamp, Fault> {
    let end = job.completed_end;
    let later = times.after(end)?;
    let earlier = times.at_or_before(end).filter(|earlier| {
        Some(*earlier) > job.completed && end.since(*earlier) <= later.since(end)
    });
    Ok(earlier.unwrap_or(later))
}

#[cfg(test)]
mod tests {
    use lockstep_model::Millis;

    use super::*;
    use crate::service::calendar::calendar;

    const HOUR: u64 = 3_600_000;
    /// 2027-01-08 00:00 UTC, a Friday.
    const FRIDAY: u64 = 1_799_366_400_000;

    const fn at(hour: u64) -> Timestamp {
        Timestamp(FRIDAY + hour * HOUR)
    }

    /// The hour at which the period starts, its length in hours, and the number of skipped ones.
    fn period(cron: &str, start_with_next: bool, job: Option<&JobProgress>, now: u64) -> [u64; 3] {
        let wanted = PeriodRequest {
            calendar: calendar(cron.to_owned(), String::new()),
            catch_up: 1,
            start_with_next,
        };
        let found = next(wanted, job, at(now)).unwrap();
        let start = found.start.since(at(0)).0;
        [start / HOUR, found.length.0 / HOUR, found.skipped]
    }

    #[test]
    fn periods_follow_the_calendar_and_a_changed_one_repeats_none() {
        const WEEKDAYS: &str = "0 2 * * MON-FRI";
        assert_eq!(period(WEEKDAYS, false, None, 5), [2, 72, 0]);
        assert_eq!(period(WEEKDAYS, true, None, 5), [74, 24, 0]);
        let mut job = JobProgress {
            first: at(2),
            begun: at(2),
            length: Millis(72 * HOUR),
            completed: Some(at(2)),
            completed_end: at(74),
            calendar: None,
        };
        assert_eq!(period(WEEKDAYS, true, Some(&job), 80), [74, 24, 0]);
        assert_eq!(period(WEEKDAYS, true, Some(&job), 150), [122, 24, 2]);
        assert_eq!(period("0 1 * * MON-FRI", true, Some(&job), 5), [73, 24, 0]);
        assert_eq!(period("0 3 * * MON-FRI", true, Some(&job), 5), [75, 24, 0]);
        // It waits for its first period.
        (job.first, job.begun, job.completed) = (at(74), Timestamp(0), None);
        assert_eq!(period("0 6 * * *", true, Some(&job), 5), [6, 24, 0]);
        assert_eq!(period(WEEKDAYS, true, Some(&job), 75), [74, 24, 0]);
    }
}
