//! `certs` on the command line.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// What to do with certificates.
#[derive(Debug, Subcommand)]
pub(crate) enum CertsAction {
    /// Create the CA of a new cluster: ca.crt, which is public, and ca.key, which is secret
    ///
    /// Do this once, before the cluster is founded. Anyone with ca.key can impersonate any node or client.
    Init(Init),
    /// Revoke a certificate: writes ca.crl into the CA's directory, for every node's tls_dir
    Revoke {
        /// The CA's directory
        dir: PathBuf,
        /// The certificate, in PEM
        certificate: PathBuf,
    },
    /// Issue or renew a certificate for a node or a client
    ///
    /// Writes tls.crt, tls.key and ca.crt. Nodes and clients that use the files take new ones without a restart.
    Issue(Issue),
    /// Show the subject and expiry of certificates
    Show {
        /// Files with certificates in PEM
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

/// A certificate to make.
#[derive(Debug, Args)]
pub(crate) struct Issue {
    /// The CA's directory: the directory that `certs init` wrote
    pub(crate) dir: PathBuf,
    /// For the node with this name, which must be the `name` in its configuration
    #[arg(long, value_name = "NAME", required_unless_present = "client")]
    pub(crate) node: Option<String>,
    /// For the client with this user name
    #[arg(long, value_name = "NAME", conflicts_with = "node")]
    pub(crate) client: Option<String>,
    /// Where clients reach the node: host names and IP addresses, separated by commas, beside localhost
    #[arg(
        long,
        value_name = "HOST,...",
        value_delimiter = ',',
        requires = "node"
    )]
    pub(crate) address: Vec<String>,
    /// How long it is valid
    #[arg(long, value_name = "N", default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3_650))]
    pub(crate) days: u32,
    /// Where to write it [default: a directory of that name in the CA's directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) to: Option<PathBuf>,
}

/// An authority to make.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Where to write them
    pub(crate) dir: PathBuf,
    /// Names the cluster in its certificates [default: random]
    #[arg(long, value_name = "ID")]
    pub(crate) cluster: Option<String>,
    /// How long the CA is valid
    #[arg(long, value_name = "N", default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    pub(crate) days: u32,
    /// Also set up the nodes PREFIX1, PREFIX2, ...: writes `nodes` (their tls_dir and auth_dir), and `admin` and `monitor`
    /// (a certificate and a token each). Repeat it to renew the certificates
    #[arg(long, value_name = "PREFIX,...", value_delimiter = ',')]
    pub(crate) nodes: Vec<String>,
    /// How many nodes
    #[arg(long, value_name = "N", default_value_t = 3, requires = "nodes")]
    pub(crate) count: u8,
    /// Where clients reach them, beside their names and localhost
    #[arg(
        long,
        value_name = "HOST,...",
        value_delimiter = ',',
        requires = "nodes"
    )]
    pub(crate) address: Vec<String>,
}
