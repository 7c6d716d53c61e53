//! `SLOWLOG` and `INFO commandstats`, for all nodes together.
//!
//! Invariant: they cover only those databases of the connection's tenant to which the caller has the right.

use bytes::Bytes;
use lockstep_model::rule::What;
use lockstep_proto::diagnostics::v1::SlowRequest;

use super::{Session, handshake::NO_AUTH};
use crate::{
    auth::{Service, Verb},
    error::fault::Fault,
    service::redis::{
        commands::{split, word},
        number,
        reply::{Error, Outcome, Reply, quote},
    },
};

/// The entries that `SLOWLOG GET` returns without a count.
const DEFAULT_COUNT: usize = 10;
const HELP: [&str; 9] = [
    "SLOWLOG <subcommand> [<arg> ...]. Subcommands are:",
    "GET [<count>]",
    "    The latest slow commands of your databases, on all nodes: 10 by default, and all with -1.",
    "LEN",
    "    How many there are.",
    "RESET",
    "    Empty this list. `lockstepctl slow` still shows them.",
    "HELP",
    "    This text.",
];

impl Session {
    pub(super) async fn slowlog(&self, args: &[Bytes]) -> Outcome {
        let ([name], args) = split(args)?;
        let count = match (word(name).as_str(), args) {
            ("help", []) => return Ok(Reply::Array(HELP.map(Reply::status).into())),
            ("len", []) => return Ok(Reply::count(self.slow_commands().await?.len())),
            ("reset", []) => {
                self.may("slowlog", true)?;
                let databases = self.namespaces_with(Verb::Use);
                self.services.diagnostics.reset_slowlog(databases).await?;
                return Ok(Reply::OK);
            }
            ("get", []) => DEFAULT_COUNT,
            ("get", [count]) => {
                let count = number::integer(count).filter(|count| *count >= -1);
                let words = "ERR count should be greater than or equal to -1";
                usize::try_from(count.ok_or(Error::fixed(words))?).unwrap_or(usize::MAX)
            }
            _ => {
                return Err(Error::new(format_args!(
                    "unknown subcommand or wrong number of arguments for '{}'. Try SLOWLOG HELP.",
                    quote(name)
                )));
            }
        };
        let entries = self.slow_commands().await?.into_iter().take(count);
        Ok(Reply::Array(entries.map(entry).collect()))
    }

    async fn slow_commands(&self) -> Result<Vec<SlowRequest>, Error> {
        self.may("slowlog", false)?;
        let (caller, databases) = (
            self.caller().ok_or(NO_AUTH)?,
            self.namespaces_with(Verb::Read),
        );
        Ok(self
            .services
            .diagnostics
            .slowlog(caller, &databases)
            .await?)
    }

    /// The lines of `INFO commandstats`.
    pub(super) async fn command_stats(&self) -> Result<String, Fault> {
        let databases = self.namespaces_with(Verb::Read);
        let all = self.services.diagnostics.command_stats(databases).await?;
        let lines = all.into_iter().map(|(command, stats)| {
            let per_call = stats.nanoseconds as f64 / 1e3 / stats.calls.max(1) as f64;
            format!(
                "cmdstat_{command}:calls={},usec={},usec_per_call={per_call:.2},rejected_calls={},failed_calls={}\n",
                stats.calls,
                stats.nanoseconds / 1_000,
                stats.rejected_calls,
                stats.failed_calls,
            )
        });
        Ok(lines.collect())
    }

    fn namespaces_with(&self, verb: Verb) -> Vec<String> {
        let access = self.caller().map(|it| it.access(Service::Cache, "slowlog"));
        let is_allowed = |name: &&String| {
            let what = What::Name(name.as_bytes());
            access.as_ref().is_some_and(|it| it.allows(verb, &what))
        };
        let all = self.tenant.namespaces.iter();
        all.filter(is_allowed).cloned().collect()
    }
}

/// Of the arguments it has only a script's SHA-1 and the first key. Redis marks those that it leaves out in the same way.
fn entry(slow: SlowRequest) -> Reply {
    let kept = [slow.script.into_bytes(), slow.key];
    let kept = kept.into_iter().filter(|it| !it.is_empty());
    let mut words = vec![Reply::bulk(slow.operation.to_uppercase())];
    words.extend(kept.map(Reply::bulk));
    let omitted = (slow.arguments as usize + 1).saturating_sub(words.len());
    if omitted > 0 {
        words.push(Reply::bulk(format!("... ({omitted} more arguments)")));
    }
    Reply::Array(vec![
        Reply::count(slow.id),
        Reply::count(slow.at_ms / 1_000),
        Reply::count(slow.duration_us),
        Reply::Array(words),
        Reply::bulk(slow.client_address),
        Reply::bulk(slow.client_name),
    ])
}
