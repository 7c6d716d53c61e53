//! The command line of `lockstep-node`: runs a node, or asks one for its health.

mod dev;
mod scratch;

use std::{io, process::ExitCode, time::Duration};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use lockstep_text_io::{
    log::{EscapedFields, EscapedJson},
    stderr,
};
use rustix::fs::Mode;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::{
    EnvFilter, Layer as _, filter::FilterExt as _, layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

use self::dev::Dev;
use crate::{
    build_info,
    net::transport::tls::connect_to_self,
    process::{
        blocking::{self, IDLE_THREAD_LIFE},
        config::{self, Config, Flags, LogFormat},
        keygen::Keygen,
        memory, signals,
        version::Describe,
    },
    storage::recover::Asked,
    telemetry::log_filter::Thinned,
};

/// A script's JSON and MessagePack nest a thousand levels deep, which overflows the default of 2 MiB in a light build.
/// Only the pages that a thread touches take memory.
const THREAD_STACK_BYTES: usize = 8 << 20;
/// How long the health subcommand waits for an answer.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// The Lockstep server.
#[derive(Parser)]
#[command(name = "lockstep-node", version = build_info::version())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node until SIGTERM or SIGINT.
    Serve(Box<Flags>),
    /// Run one throwaway node on this machine, for learning and for tests.
    ///
    /// It opens all ports on 127.0.0.1, without TLS or users, and deletes its data when it stops.
    /// It reads no configuration file and no settings from the environment.
    Dev(Dev),
    /// Ask the node with this configuration whether it is ready; exit code 0 if so.
    Health(Box<Flags>),
    /// Make a new cluster from what is left after a majority was lost.
    ///
    /// Run this as the user who owns the data directories, with all that are left, while their
    /// nodes are stopped. It shows what each holds, takes the most recent replica of every shard,
    /// and asks before it changes anything. The new cluster has another id, so lost nodes can never
    /// take part in it; they can join as new ones with empty directories. What only they had
    /// acknowledged is lost, all sessions are over, and all tokens will be greater than before. If
    /// it is interrupted, repeat it with the same directories; none of their nodes starts before it
    /// has finished.
    #[command(verbatim_doc_comment)]
    Recover(Asked),
    /// Make this node's next TLS key, and write its public half for an authority to certify.
    Keygen(Keygen),
    /// Print this build's version, its commit and the cluster versions that it supports, as JSON.
    Version(Describe),
}

/// Runs the command that the process's arguments name. `commit` is what the program was built from.
pub fn main(commit: &str) -> ExitCode {
    build_info::set_commit(commit);
    let arguments = Arguments::try_parse().unwrap_or_else(|error| stderr::exit_with_usage(&error));
    let result = match arguments.command {
        Command::Serve(flags) => serve(&flags),
        Command::Dev(dev) => dev.run(),
        Command::Health(flags) => health(&flags),
        Command::Recover(asked) => recover(&asked),
        Command::Keygen(keygen) => keygen.run(),
        Command::Version(describe) => describe.run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::say(format_args!("lockstep-node: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Makes all files that the process creates private. RocksDB has no option for the modes of its own.
fn create_private_files() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

fn serve(flags: &Flags) -> anyhow::Result<()> {
    create_private_files();
    run_on_runtime(config::load(flags)?, run_node)
}

/// Prepares the process for a node, and runs it.
fn run_on_runtime(
    config: Config,
    node: impl AsyncFnOnce(Config) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    start_logging(&config)?;
    memory::warn_if_unknown(config.memory);
    memory::fit_pages_to_limit(config.memory);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(IDLE_THREAD_LIFE)
        .thread_stack_size(THREAD_STACK_BYTES)
        .build()?;
    let ended = runtime.block_on(node(config));
    blocking::shut_down(runtime);
    ended
}

fn start_logging(config: &Config) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&config.log)
        .with_context(|| format!("log: {:?} is not a valid tracing filter", config.log))?;
    let filter = filter.and(Thinned::default());
    let lines = tracing_subscriber::fmt::layer();
    let lines = match config.log_format {
        LogFormat::Text => lines
            .fmt_fields(EscapedFields)
            .with_writer(io::stderr)
            .with_ansi(io::IsTerminal::is_terminal(&io::stderr()))
            .with_filter(filter)
            .boxed(),
        LogFormat::Json => lines
            .json()
            .with_writer(|| EscapedJson(io::stderr()))
            .with_filter(filter)
            .boxed(),
    };
    tracing_subscriber::registry().with(lines).init();
    Ok(())
}

async fn run_node(config: Config) -> anyhow::Result<()> {
    let stop = CancellationToken::new();
    for variable in config::Environment::of_process().unknown() {
        tracing::warn!(variable, "unknown setting, ignored: is it misspelt?");
    }
    signals::stop_on_signals(&stop)?;
    crate::server::run(config, stop).await
}

#[tokio::main]
async fn recover(asked: &Asked) -> anyhow::Result<()> {
    create_private_files();
    crate::storage::recover::run(asked).await
}

#[tokio::main(flavor = "current_thread")]
async fn health(flags: &Flags) -> anyhow::Result<()> {
    let target = config::health_target(flags)?;
    let mut address = target.listen;
    if address.ip().is_unspecified() {
        address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    let ask = async {
        let stream = TcpStream::connect(address).await?;
        match &target.tls_dir {
            Some(dir) => {
                let keys = target.tls_key_file.as_deref();
                ask_ready(connect_to_self(dir, keys, &target.name, stream).await?).await
            }
            None => ask_ready(stream).await,
        }
    };
    let answer = timeout(HEALTH_TIMEOUT, ask)
        .await
        .context("no answer in time")?
        .with_context(|| format!("no node answers on {address}"))?;
    let status = answer.split_whitespace().nth(1).unwrap_or("no status");
    anyhow::ensure!(
        status == "200",
        "not ready: {}",
        answer.lines().last().unwrap_or_default()
    );
    Ok(())
}

async fn ask_ready(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> anyhow::Result<String> {
    stream
        .write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n")
        .await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}
