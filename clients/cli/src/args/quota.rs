//! `quota` on the command line.

use clap::Subcommand;

/// The units of a size, and their powers of two.
const UNITS: [(&str, u32); 4] = [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40)];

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
        #[arg(long, value_name = "SIZE", value_parser = size)]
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

/// Reads bytes, or a size such as `256Mi` or `2GiB`.
fn size(text: &str) -> Result<u64, String> {
    let short = text.strip_suffix('B').unwrap_or(text);
    let mut units = UNITS.iter();
    let with_unit = units.find_map(|(unit, shift)| Some((short.strip_suffix(*unit)?, *shift)));
    let (number, shift) = with_unit.unwrap_or((short, 0));
    let number = number.parse::<u64>().ok();
    let bytes = number.and_then(|number| number.checked_mul(1 << shift));
    bytes.ok_or_else(|| format!("{text:?} is not a size: write 256Mi or 2Gi"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_exactly() {
        let read = ["1048576", "256Mi", "2GiB"].map(size);
        assert_eq!(read, [Ok(1 << 20), Ok(256 << 20), Ok(2 << 30)]);
        for text in ["", "Mi", "1.5Gi", "1G", "1MB", "-1Mi", "99999999999Ti"] {
            assert!(size(text).is_err(), "{text:?}");
        }
    }
}
