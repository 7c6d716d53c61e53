//! Adds to `status` what only the operator knows: which machine or zone holds a shard's majority.
//!
//! Invariant: it goes to standard error, and its failure keeps no command from running.

use std::ffi::OsString;

use kube::{Api, api::ListParams};
use lockstep_operator::crd::v1alpha1::SyncCluster;

use crate::say;

pub(crate) async fn warn(clusters: &Api<SyncCluster>, cluster: &str, command: &[OsString]) {
    if !shows_cluster(command) {
        return;
    }
    // The plugin needs no right to get a SyncCluster.
    let only = ListParams::default().fields(&format!("metadata.name={cluster}"));
    let Ok(listed) = clusters.list(&only).await else {
        return;
    };
    for status in listed.items.iter().filter_map(|it| it.status.as_ref()) {
        if let Some(warning) = status.fault_warning() {
            say(&format!("warning: {}", warning.message));
        }
    }
}

/// Options may come before the subcommand, and another program after `--`.
fn shows_cluster(command: &[OsString]) -> bool {
    let mut own = command.iter().take_while(|word| *word != "--");
    own.any(|word| word == "status" || word == "node")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_about_the_cluster_get_the_warning() {
        for (line, expected) in [
            ("status --watch", true),
            ("-o json node ls", true),
            ("lock run nightly -- git status", false),
        ] {
            let command: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(shows_cluster(&command), expected, "{line}");
        }
    }
}
