//! `completions`: prints a shell's completion script for this program.

use clap::CommandFactory as _;
use clap_complete::Shell;

use crate::{args::Args, exit::Failure, output::Output};

/// Prints the script.
pub(crate) fn print(shell: Shell, output: &Output) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "lockstepctl", &mut script);
    output.write(&String::from_utf8_lossy(&script))
}
