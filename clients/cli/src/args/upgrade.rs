//! The arguments of `upgrade`.

use clap::Subcommand;

/// What to do about an upgrade.
#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeAction {
    /// Show the cluster version, and which versions each node's release supports
    Status,
    /// Raise the cluster version, once every node runs the new release
    ///
    /// Until then the nodes write only what the previous release can read, and you can roll back.
    /// Afterwards they may use new formats, and you cannot.
    Finalize {
        /// The cluster version [default: the newest that the nodes support]
        #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
        to: Option<u32>,
    },
}
