//! Options of the commands that run another command.
//!
//! Invariant: the options they share mean the same in all of them.

use std::{ffi::OsString, time::Duration};

use crate::span;

/// How to run a command under a lock.
#[derive(Debug, clap::Args)]
pub(crate) struct LockRun {
    /// The lock's name, 1 to 512 bytes
    pub(crate) name: String,
    /// Share it with other shared holders [default: exclusive]
    #[arg(long)]
    pub(crate) shared: bool,
    #[command(flatten)]
    pub(crate) terms: RunTerms,
}

/// How to run a command under permits.
#[derive(Debug, clap::Args)]
pub(crate) struct SemaphoreRun {
    /// The semaphore's name, 1 to 512 bytes
    pub(crate) name: String,
    /// How many permits exist, 1 to 65536; all must name the same number, unless it was resized
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) size: u32,
    /// How many of them to take
    #[arg(long, value_name = "K", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) permits: u32,
    #[command(flatten)]
    pub(crate) terms: RunTerms,
}

/// How to run a command as the leader.
#[derive(Debug, clap::Args)]
pub(crate) struct ElectRun {
    /// The election's name, 1 to 512 bytes
    pub(crate) name: String,
    /// What to publish as the leader, at most 4096 bytes [default: HOST/PID]
    #[arg(long)]
    pub(crate) value: Option<String>,
    #[command(flatten)]
    pub(crate) terms: RunTerms,
}

/// What all have in common.
#[derive(Debug, clap::Args)]
pub(crate) struct RunTerms {
    /// Timeout (500ms, 10s, 2m, 1h) [default: no limit]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) timeout: Option<Duration>,
    /// Do not wait
    #[arg(long = "try", conflicts_with = "timeout")]
    pub(crate) try_: bool,
    #[command(flatten)]
    pub(crate) supervised: Supervised,
}

/// A job and its periods.
#[derive(Debug, clap::Args)]
pub(crate) struct JobSchedule {
    /// The name of the job and of its lock, 1 to 512 bytes
    pub(crate) name: String,
    /// The length of a period, 100ms to 366d
    #[arg(long, value_name = "SPAN", value_parser = span::parse, required_unless_present = "cron")]
    pub(crate) every: Option<Duration>,
    /// Shift the periods: with `--every 1d`, `--offset 3h` is 03:00 UTC
    #[arg(long, value_name = "SPAN", default_value = "0s", value_parser = span::parse_or_zero)]
    pub(crate) offset: Duration,
    /// Instead of --every: a period starts at each time of this expression, such as '0 2 * * MON-FRI'
    #[arg(long, value_name = "EXPRESSION", conflicts_with_all = ["every", "offset"])]
    pub(crate) cron: Option<String>,
    /// The time zone of --cron, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    pub(crate) time_zone: Option<String>,
    /// How many missed periods are still run, oldest first
    #[arg(long, value_name = "N", default_value_t = lockstep_client::Job::DEFAULT_CATCH_UP)]
    pub(crate) catch_up: u32,
}

/// How to run a command once for each period.
#[derive(Debug, clap::Args)]
pub(crate) struct JobOptions {
    #[command(flatten)]
    pub(crate) schedule: JobSchedule,
    /// If the job is new, wait for the next period [default: run the current one at once]
    #[arg(long)]
    pub(crate) start_with_next: bool,
    /// Exit when no period is due, or a run has failed: for cron
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) supervised: Supervised,
}

/// A command, and when it has to end.
#[derive(Debug, clap::Args)]
pub(crate) struct Supervised {
    /// End the command and give the lock up within this time, 100ms to 366d [default: no limit]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) max_hold: Option<Duration>,
    /// How long the lock stays held after contact to the cluster is lost, 1s to 1h
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = span::parse_ttl)]
    pub(crate) ttl: Duration,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}
