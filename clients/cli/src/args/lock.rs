//! What can be done with locks, semaphores, elections and barriers.
//!
//! Invariant: every option says its default and its unit.

use std::time::Duration;

use clap::Subcommand;
use lockstep_client::FencingToken;

use super::{DEFAULT_ROWS, ElectRun, JobOptions, JobSchedule, LockRun, SemaphoreRun};
use crate::{exit, span};

/// What to do with locks.
#[derive(Debug, Subcommand)]
pub(crate) enum LockAction {
    /// Run a command while holding a lock
    ///
    /// Waits for the lock, runs the command, and releases the lock when the command ends.
    /// The command finds LOCKSTEP_LOCK, LOCKSTEP_TOKEN (the fencing token) and LOCKSTEP_SESSION
    /// in its environment, runs in a process group of its own, and gets the signals that this
    /// program gets. Shortly before the lock would be lost the group gets SIGTERM, and at most five
    /// seconds later SIGKILL. Nothing that the command has started outlives the lock.
    #[command(after_long_help = exit::HELP, verbatim_doc_comment)]
    Run(LockRun),
    /// List the locks that are held or waited for
    Ls {
        /// Only names with this prefix
        #[arg(default_value = "")]
        prefix: String,
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show who holds a lock, and who waits for it
    Show {
        /// Its name
        name: String,
    },
    /// List the stored progress of jobs, and sizes of semaphores
    Records {
        /// Only names with this prefix
        #[arg(default_value = "")]
        prefix: String,
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Delete the record of a job or semaphore that is not held
    Forget {
        /// Its name
        name: String,
    },
    /// Check a token: exit code 0 if a current holder has it, 1 if not
    Validate {
        /// The lock's name
        name: String,
        /// The token
        #[arg(value_parser = token)]
        token: FencingToken,
    },
}

/// What to do with semaphores.
#[derive(Debug, Subcommand)]
pub(crate) enum SemaphoreAction {
    /// Run a command while holding permits of a semaphore
    ///
    /// As `lock run`; the command finds LOCKSTEP_SEMAPHORE instead of LOCKSTEP_LOCK. `lock show`
    /// says who has the permits.
    #[command(after_long_help = exit::HELP)]
    Run(SemaphoreRun),
    /// Change how many permits exist, whatever size its users name
    ///
    /// Holders keep their permits. The size lasts until `lock forget`.
    Resize {
        /// The semaphore's name
        name: String,
        /// The new number of permits, 1 to 65536
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_536))]
        size: u32,
    },
}

/// What to do with periodic jobs.
#[derive(Debug, Subcommand)]
pub(crate) enum JobAction {
    /// Run a command once for each period, on one of the machines that run this
    ///
    /// A period is done when its command exits with 0, and is tried again otherwise. The command runs as under
    /// `lock run`, and finds the period's start in LOCKSTEP_PERIOD_MS, as Unix time.
    #[command(after_long_help = exit::HELP)]
    Run(JobOptions),
    /// List the jobs, and how far each has come
    Ls {
        /// Only names with this prefix
        #[arg(default_value = "")]
        prefix: String,
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Complete the oldest due period without running it, so that later periods can run
    ///
    /// Give the same schedule as the job's runners do. Another one is refused.
    Skip(JobSchedule),
}

/// What to do with elections.
#[derive(Debug, Subcommand)]
pub(crate) enum ElectAction {
    /// Run a command while leading, so that one program is active and others stand by
    ///
    /// As `lock run`; the command finds LOCKSTEP_ELECTION instead of LOCKSTEP_LOCK.
    #[command(after_long_help = exit::HELP)]
    Run(ElectRun),
    /// Show who leads and who stands by
    Show {
        /// The election's name
        name: String,
    },
    /// Follow who leads, one line per change, until interrupted
    Observe {
        /// The election's name
        name: String,
    },
}

/// What to do with barriers.
#[derive(Debug, Subcommand)]
pub(crate) enum BarrierAction {
    /// Wait until all parties have arrived, and print the generation
    ///
    /// The generation is a number that all who pass together share, greater than every earlier one.
    #[command(after_long_help = exit::HELP)]
    Wait {
        /// The barrier's name
        name: String,
        /// How many parties meet, 1 to 65536; all must name the same number
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_536))]
        parties: u32,
        /// Timeout (500ms, 10s, 2m, 1h) [default: no limit]
        #[arg(long, value_name = "SPAN", value_parser = span::parse)]
        timeout: Option<Duration>,
    },
}

fn token(text: &str) -> Result<FencingToken, String> {
    let number = text.parse().map(FencingToken);
    number
        .map_err(|_| format!("{text:?} is not a token: it is a number, such as `lock show` shows"))
}
