//! Output that is renewed every second until somebody interrupts it.
//!
//! Invariant: on a terminal each look replaces the last one; elsewhere they follow each other.

use std::{fmt::Display, time::Duration};

use lockstep_model::text::printable;
use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval};

use crate::{args::Format, exit::Failure, output::Output};

/// Time between two looks: people do not read faster.
const REFRESH: Duration = Duration::from_secs(1);
/// Clears the terminal once, before the first look.
const CLEAR: &str = "\x1b[2J";
/// Goes to the top left, so that the next look is written over the last one.
const HOME: &str = "\x1b[H";
/// Clears what the last look left behind the end of a line.
const CLEAR_LINE: &str = "\x1b[K";
/// Clears what the last look left below.
const CLEAR_BELOW: &str = "\x1b[J";

/// Looks every second, and shows what was seen: `words` to people, `row` to programs, a line each.
pub(crate) async fn refresh<T, E: Display, R: Serialize>(
    output: &Output,
    mut look: impl AsyncFnMut() -> Result<T, E>,
    words: impl Fn(&T) -> String,
    row: impl Fn(&T) -> R,
) -> Result<(), Failure> {
    let in_place = output.is_terminal() && output.format() == Format::Table;
    if in_place {
        output.write(CLEAR)?;
    }
    let mut ticks = interval(REFRESH);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        match (look().await, output.format()) {
            (Ok(seen), Format::Json) => output.json_line(&row(&seen))?,
            (Ok(seen), Format::Table) => {
                let text = words(&seen);
                output.write(&if in_place { over(&text) } else { text + "\n" })?;
            }
            // It may come back: that is what one watches for.
            (Err(error), Format::Table) if in_place => {
                output.write(&over(&(printable(&error.to_string()) + "\n")))?;
            }
            (Err(error), Format::Json | Format::Table) => output.hint(error),
        }
    }
}

/// Text that replaces what is on the terminal.
fn over(text: &str) -> String {
    let lines = text.replace('\n', &format!("{CLEAR_LINE}\n"));
    format!("{HOME}{lines}{CLEAR_BELOW}")
}
