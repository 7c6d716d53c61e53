//! `user`, `role` and `token` on the command line.

use std::{path::PathBuf, time::Duration};

use clap::Subcommand;
use lockstep_client::Rule;
use lockstep_model::rule::line;

use crate::span;

/// What to do with users.
#[derive(Debug, Subcommand)]
pub(crate) enum UserAction {
    /// Add a user, or replace its roles and rules
    Add {
        /// The name in its token or certificate, system:serviceaccount:NAMESPACE:NAME, oidc:SUBJECT, or oidc-group:GROUP
        name: String,
        /// A role that it has; repeat it for each
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// A permission in addition to its roles, such as 'lock use orders/*'; repeat it for each rule
        #[arg(long = "allow", value_name = "RULE", value_parser = line::parse)]
        rules: Vec<(Rule, Option<String>)>,
    },
    /// List the users
    Ls,
    /// Show a user and its tokens
    Show {
        /// The user's name
        name: String,
    },
    /// Delete a user and its tokens
    Rm {
        /// The user's name
        name: String,
        /// Even if something else manages it, such as a Kubernetes object that is gone
        #[arg(long)]
        force: bool,
    },
}

/// What to do with roles.
#[derive(Debug, Subcommand)]
pub(crate) enum RoleAction {
    /// Add a role, or replace its rules
    Add {
        /// The role's name
        name: String,
        /// What it allows, such as 'lock use orders/*'; repeat it for each rule
        #[arg(long = "allow", value_name = "RULE", required = true, value_parser = line::parse)]
        rules: Vec<(Rule, Option<String>)>,
    },
    /// List the roles
    Ls,
    /// Delete a role that no user has
    Rm {
        /// The role's name
        name: String,
    },
}

/// What to do with tokens.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenAction {
    /// Create a token and print it; it cannot be shown again
    New {
        /// The user's name
        user: String,
        /// How long it is valid (30m, 30d) [default: forever]
        #[arg(long, value_name = "SPAN", value_parser = span::parse)]
        ttl: Option<Duration>,
        /// Add its hash to the nodes' file `tokens` instead of the cluster; this needs no quorum
        #[arg(long, value_name = "FILE", conflicts_with = "ttl")]
        add_to: Option<PathBuf>,
    },
    /// Print the AWS access key id of the token in --token-file, for SQS clients
    ///
    /// The id is no secret. Give the client the token as its secret access key. This needs no cluster.
    AccessKey,
    /// Revoke a token
    Revoke {
        /// The user's name
        user: String,
        /// Its id, as `user show` lists it
        id: String,
    },
}
