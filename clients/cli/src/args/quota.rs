//! `quota` on the command line.

use clap::Subcommand;

use super::size;

/// What to do with quotas.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaAction {
    /// Give a tenant a memory quota, or change it
    ///
    /// Beyond its quota, a tenant's new messages and keys are refused. It can still read, delete and consume.
    Set {
        /// The tenant: shop has all queues, namespaces and locks whose names begin with "shop."
        tenant: String,
        /// Memory for one copy of its data, in all shards together (256Mi, 2Gi); at least 1Mi
        #[arg(long, value_name = "SIZE", value_parser = size::parse::<u64>)]
        memory: u64,
    },
    /// List the quotas, and how much of each is used
    Ls,
    /// Delete a tenant's quota
    Rm {
        /// The tenant
        tenant: String,
    },
}
