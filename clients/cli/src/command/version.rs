//! `version`: prints the version of this program.

use crate::{
    args::{Format, VERSION},
    exit::Failure,
    output::Output,
    row::Version,
};

/// Prints it.
pub(crate) fn print(output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Table => output.write(&format!("lockstepctl {VERSION}\n")),
        Format::Json => output.json(&Version {
            version: env!("CARGO_PKG_VERSION"),
            commit: env!("LOCKSTEP_COMMIT"),
        }),
    }
}
