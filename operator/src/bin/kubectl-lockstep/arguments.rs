//! The command line.
//!
//! Invariant: from the first word that is not an option of this program, everything belongs to
//! lockstepctl, unless that word is one of the plugin's own commands.

use std::{ffi::OsString, path::PathBuf};

use clap::{Parser, Subcommand, ValueEnum};
use lockstep_operator::controllers::cluster::ports::HTTP_PORT;

/// The end of the help.
const OWN: &str = "The plugin's own commands: hibernate on|off, restart, logs, console, report, recover, backups. Each has --help.";

/// Runs lockstepctl on a cluster, found by its SyncCluster, through the Kubernetes API server.
///
/// All that follows the options below is for lockstepctl: kubectl lockstep status --watch. Needed are
/// the rights to list SyncClusters and pods and to create pods/portforward.
#[derive(Debug, Parser)]
#[command(name = "kubectl-lockstep", bin_name = "kubectl lockstep", version = lockstep_operator::VERSION, after_help = OWN)]
pub(crate) struct Arguments {
    /// The cluster's namespace [default: the context's]
    #[arg(long, short, value_name = "NAMESPACE")]
    pub(crate) namespace: Option<String>,

    /// The SyncCluster's name [default: the only one in the namespace]
    #[arg(long, env = "LOCKSTEP_CLUSTER", value_name = "NAME")]
    pub(crate) cluster: Option<String>,

    /// The context of the kubeconfig [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,

    /// The kubeconfig [default: KUBECONFIG, or ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,

    /// The program lockstepctl [default: the one beside this program, or in PATH]
    #[arg(long, env = "LOCKSTEPCTL", value_name = "PROGRAM")]
    pub(crate) lockstepctl: Option<PathBuf>,

    /// What lockstepctl is to do: status, node ls, lock run NAME -- COMMAND, ...
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    pub(crate) command: Vec<OsString>,
}

impl Arguments {
    /// The command, if it is the plugin's own.
    pub(crate) fn own(&self) -> Option<Result<Own, clap::Error>> {
        let first = self.command.first()?.to_str()?;
        Own::has_subcommand(first).then(|| Own::try_parse_from(&self.command))
    }
}

/// What is asked of Kubernetes, and not of lockstepctl.
#[derive(Debug, Parser, PartialEq, Eq)]
#[command(bin_name = "kubectl lockstep", no_binary_name = true)]
pub(crate) enum Own {
    /// Stop all pods and keep their volumes, or start them again
    Hibernate {
        /// Sets spec.state to Stopped (on) or Running (off)
        switch: Switch,
    },
    /// Have the operator restart all nodes, one at a time
    Restart,
    /// Print the logs of all nodes, each line after the name of its pod
    Logs {
        /// Go on until these pods end
        #[arg(long, short)]
        follow: bool,
        /// Only so many past lines of each node [default: all]
        #[arg(long, value_name = "LINES")]
        tail: Option<u32>,
    },
    /// Serve the web console on this machine, until interrupted
    Console {
        /// The local port; 0 takes a free one
        #[arg(long, default_value_t = HTTP_PORT)]
        port: u16,
    },
    /// Write objects, events and logs into an archive for support, without any Secret
    Report {
        /// The new archive
        #[arg(default_value = "lockstep-report.tar.gz")]
        file: PathBuf,
    },
    /// List the backups in a store, with a Job; needs no SyncCluster
    Backups {
        /// A backup's spec.store, in YAML or JSON: '{volume: {claimName: backups}}'
        store: String,
        /// The operator's image [default: that of the installed operator]
        #[arg(long)]
        image: Option<String>,
    },
    /// Make a new cluster of the nodes that are left after a majority was lost for good
    Recover {
        /// The pods whose volumes are left; without any, shows what there is
        #[arg(value_name = "POD")]
        survivors: Vec<String>,
        /// The pods whose volumes are to be deleted: all others that still have a claim
        #[arg(long, value_name = "POD", value_delimiter = ',')]
        lost: Vec<String>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Switch {
    On,
    Off,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(line.split(' '))
    }

    #[test]
    fn options_come_first_and_the_rest_is_passed_on() {
        let line = "kubectl-lockstep -n apps --cluster demo --context c --kubeconfig f lock run x -n 1 -- sh -c date";
        let read = parse(line).unwrap();
        assert_eq!(read.namespace.as_deref(), Some("apps"));
        assert_eq!(read.cluster.as_deref(), Some("demo"));
        assert_eq!(read.context.as_deref(), Some("c"));
        assert_eq!(read.kubeconfig, Some("f".into()));
        let rest: Vec<_> = "lock run x -n 1 -- sh -c date".split(' ').collect();
        assert_eq!(read.command, rest);
    }

    #[test]
    fn lockstepctls_own_options_may_come_first() {
        let read = parse("kubectl-lockstep -n apps --output json status").unwrap();
        assert_eq!(read.namespace.as_deref(), Some("apps"));
        assert_eq!(read.command, ["--output", "json", "status"]);
    }

    #[test]
    fn own_commands_are_known_by_their_first_word() {
        let own = |line| parse(line).unwrap().own().map(Result::ok);
        let expected = Own::Hibernate { switch: Switch::On };
        assert_eq!(own("plugin -n apps hibernate on"), Some(Some(expected)));
        assert_eq!(own("plugin hibernate"), Some(None));
        assert_eq!(own("plugin lock show restart"), None);
        assert_eq!(own("plugin help"), None);
    }

    #[test]
    fn without_a_command_it_says_what_is_missing() {
        let error = parse("kubectl-lockstep -n apps").unwrap_err();
        assert!(error.to_string().contains("COMMAND"), "{error}");
    }
}
