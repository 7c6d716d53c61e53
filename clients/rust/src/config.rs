//! How a client reaches its cluster, and its limits.
//!
//! Invariant: every wait, queue and retry of this crate is bounded by a value in this file, or by
//! the life of a session.

use std::{path::PathBuf, time::Duration};

/// Most operations of one session in flight: half of the 4,096 unanswered requests that a node
/// accepts on one stream, because each may be followed by its cancellation.
pub const MAX_IN_FLIGHT: usize = 2_000;
/// Releases that may be in flight beyond that. They are never cancelled, so they fit into what is left of the 4,096.
pub(crate) const RESERVED_FOR_RELEASES: usize = 32;
/// The first pause before a retry: with a shorter one the retry would meet the same state.
pub const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause before a retry: an election takes one to two seconds, so a longer one would
/// only add delay.
pub const MAX_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Attempts that fit into one request timeout when a node is silent, so that each node of a
/// cluster of three is asked once.
pub const ATTEMPTS_PER_TIMEOUT: u32 = 3;
/// Longest time between keep-alives, however long the TTL: a silent node is noticed within it.
pub const MAX_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How many times per TTL an answer to a keep-alive can be given up: enough to try another node
/// twice before the session is lost.
pub const KEEP_ALIVE_ANSWERS_PER_TTL: u32 = 6;
/// Least time for an answer to a keep-alive: with less, a pause of the scheduler would look like a
/// dead node.
pub const MIN_KEEP_ALIVE_PATIENCE: Duration = Duration::from_millis(500);
/// Most time for an answer to a keep-alive, however long the TTL, unless the last answer was slow too.
pub const MAX_KEEP_ALIVE_PATIENCE: Duration = Duration::from_secs(5);
/// HTTP/2 ping interval: with [`PING_TIMEOUT`], how soon a node that vanished without closing its
/// connections is noticed.
pub const PING_INTERVAL: Duration = Duration::from_secs(1);
/// How long a ping may be unanswered. A node that is silent for so long loses its shards anyway.
pub const PING_TIMEOUT: Duration = Duration::from_millis(1_500);

/// After so long without an answer, producers and consumers leave a node that has lost its shards: it may be cut off
/// from the other nodes, and still answer pings.
pub(crate) const OVERDUE: Duration = Duration::from_secs(1);
/// Largest answer that is accepted: a page of 1,000 locks with 100 waiters each is about 16 MB.
pub const MAX_ANSWER_BYTES: usize = 32 * 1024 * 1024;
/// Most messages queued on one stream: each operation in flight, its cancellation, and the
/// keep-alives. A stream with more than this is stuck, and is replaced.
pub(crate) const STREAM_QUEUE: usize = 2 * MAX_IN_FLIGHT + RESERVED_FOR_RELEASES + 64;

/// How to reach a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientConfig {
    /// Addresses of nodes, `host:port` or `http://host:port` (default port: 7400). One that answers
    /// is enough; the client learns the others from it.
    pub endpoints: Vec<String>,
    /// Connect to these nodes only, for example through a tunnel, where the nodes' own addresses do
    /// not work. Any node serves any request. Default false.
    pub only_endpoints: bool,
    /// For one TCP connection. Default 2 s.
    pub connect_timeout: Duration,
    /// For one request with all its retries. An operation that waits for a lock gets this in
    /// addition to its wait. Default 10 s.
    pub request_timeout: Duration,
    /// A file with the authorities that issue the nodes' certificates, in PEM. With it connections use TLS, without it
    /// plain text. Default none.
    pub authority: Option<PathBuf>,
    /// A file with this client's certificate, in PEM, for clusters that want one. Default none.
    pub certificate: Option<PathBuf>,
    /// A file with the certificate's private key, in PEM. Default none.
    pub key: Option<PathBuf>,
    /// A file with the token that says who this client is, for clusters that want one. Default none.
    pub token_file: Option<PathBuf>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            endpoints: vec!["127.0.0.1:7400".to_owned()],
            only_endpoints: false,
            connect_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(10),
            authority: None,
            certificate: None,
            key: None,
            token_file: None,
        }
    }
}

impl ClientConfig {
    /// The defaults with these endpoints.
    #[must_use]
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            ..Self::default()
        }
    }
}
