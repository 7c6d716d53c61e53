//! `lockstepctl`: Lockstep on the command line, and as the kubectl plugin `kubectl-lockstep`.
//!
//! Invariant: standard output carries results and nothing else; hints, progress and errors go to
//! standard error; the exit code says what happened (see [`exit`]).

mod args;
mod backup_file;
mod boot_time;
mod child;
mod command;
mod environment;
mod exit;
mod new_file;
mod output;
mod progress;
mod refresh;
mod row;
mod sdk_log;
mod span;
mod supervisor;
mod table;
mod text_file;

use std::{ffi::OsStr, path::PathBuf, process::ExitCode};

use clap::{CommandFactory as _, FromArgMatches as _, error::ErrorKind, parser::ValueSource};
use lockstep_client::{Client, ClientConfig, Release};
use serde_json::json;

use self::{
    args::{
        Action, Args, BackupAction, BarrierAction, ElectAction, EncryptionAction, Format,
        LeaderAction, LockAction, SemaphoreAction, SessionAction, ShardAction, TokenAction,
    },
    exit::Failure,
    output::Output,
};

fn main() -> ExitCode {
    let mut called = std::env::args_os();
    match called.next().as_deref().and_then(OsStr::to_str) {
        Some(supervisor::NAME) => return supervisor::run(called),
        Some(supervisor::launch::NAME) => return supervisor::launch::run(called),
        Some(_) | None => {}
    }
    let args = match parse() {
        Ok(args) => args,
        Err(error) => {
            let asked_for = matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
            );
            if !asked_for && wants_json() {
                let words = error.to_string();
                let words = words.trim_start_matches("error: ").trim_end();
                Output::new(Format::Json).error(&Failure::Usage(words.to_owned()));
            } else {
                lockstep_text_io::stderr::print_usage(&error);
            }
            return if asked_for {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(exit::USAGE)
            };
        }
    };
    let output = Output::new(args.output);
    match run(args, &output) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            output.error(&failure);
            ExitCode::from(failure.code())
        }
    }
}

/// Reads the command line under the name that it was called by.
fn parse() -> Result<Args, clap::Error> {
    let name = std::env::args_os().next().unwrap_or_default();
    let file = std::path::Path::new(&name).file_name();
    let is_plugin = file.is_some_and(|file| file.to_string_lossy().starts_with("kubectl-"));
    let mut command = args::with_synonyms(Args::command());
    if is_plugin {
        command = command.bin_name("kubectl lockstep");
    }
    let matches = command.try_get_matches()?;
    let mut args = Args::from_arg_matches(&matches)?;
    if matches.value_source("cert_key") != Some(ValueSource::CommandLine) {
        args.cert_key = environment::private_key();
    }
    Ok(args)
}

/// Whether a command line that cannot be parsed asks for JSON.
fn wants_json() -> bool {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let words: Vec<String> = words.take_while(|word| word != "--").collect();
    let pairs = words.windows(2).map(<[String]>::concat);
    let forms = ["-ojson", "-o=json", "--outputjson", "--output=json"];
    pairs
        .chain(words.iter().cloned())
        .any(|word| forms.contains(&word.as_str()))
}

fn run(args: Args, output: &Output) -> Result<u8, Failure> {
    match args.action {
        Action::Completions { shell } => command::completions::print(shell, output)?,
        Action::Version {
            compose_check: false,
        } => command::version::print(output)?,
        Action::Certs { action } => command::certs::act(action, output)?,
        Action::Token {
            action:
                TokenAction::New {
                    user,
                    add_to: Some(file),
                    ..
                },
        } => command::token::print(&command::token::add_to_file(&user, &file)?, output)?,
        Action::Token {
            action: TokenAction::AccessKey,
        } => command::token::print_access_key(config(&args).token_file.as_deref(), output)?,
        Action::Encryption {
            action: EncryptionAction::Keygen { file },
        } => command::encryption::keygen(&file, output)?,
        Action::Backup {
            action:
                BackupAction::Verify {
                    file,
                    list,
                    encryption_key_file,
                },
        } => command::backup::verify(&file, encryption_key_file.as_deref(), list, output)?,
        Action::Recover {
            data_dirs,
            lost,
            yes,
            node_program,
            encryption_key_file,
        } => {
            let (key, hand_over) = (encryption_key_file, command::recover::hand_over);
            return Err(hand_over(&data_dirs, &lost, yes, key, node_program, output));
        }
        Action::Lock { .. }
        | Action::Semaphore { .. }
        | Action::Job { .. }
        | Action::Elect { .. }
        | Action::Barrier { .. }
        | Action::Watch { .. }
        | Action::Queue { .. }
        | Action::Topic { .. }
        | Action::Schedule { .. }
        | Action::Cache { .. }
        | Action::Deadlocks
        | Action::Slow { .. }
        | Action::Top { .. }
        | Action::User { .. }
        | Action::Role { .. }
        | Action::Token { .. }
        | Action::Quota { .. }
        | Action::Whoami
        | Action::Encryption { .. }
        | Action::Session { .. }
        | Action::Node { .. }
        | Action::Shard { .. }
        | Action::Leader { .. }
        | Action::Backup { .. }
        | Action::Upgrade { .. }
        | Action::Version { .. }
        | Action::Status { .. } => return ask_in_runtime(args, output),
    }
    Ok(exit::OK)
}

fn ask_in_runtime(args: Args, output: &Output) -> Result<u8, Failure> {
    child::signals::never_stop_for_the_terminal();
    sdk_log::show(output.format());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| Failure::Other(format!("cannot start: {error}")))?;
    let code = runtime.block_on(ask(args, output));
    // A name that is still being looked up must not hold the exit up.
    runtime.shutdown_background();
    code
}

/// How to reach the cluster.
fn config(args: &Args) -> ClientConfig {
    // An empty name stands for none: that is how deployments leave a variable out.
    let given = |file: &Option<PathBuf>| file.clone().filter(|file| !file.as_os_str().is_empty());
    let authority = given(&args.ca);
    // A comma at the end is no endpoint without a name.
    let endpoints = args.endpoints.iter().map(|endpoint| endpoint.trim());
    // Without a CA the connection would be plain text, so there `https` stays an error.
    let has_tls = authority.is_some();
    let endpoints = endpoints.map(|endpoint| {
        let bare = endpoint.strip_prefix("https://");
        bare.filter(|_| has_tls).unwrap_or(endpoint)
    });
    ClientConfig {
        only_endpoints: args.only_endpoints,
        authority,
        certificate: given(&args.cert),
        key: given(&args.cert_key),
        token_file: given(&args.token_file),
        ..ClientConfig::new(endpoints.filter(|endpoint| !endpoint.is_empty()))
    }
}

/// Runs what needs the cluster.
async fn ask(args: Args, output: &Output) -> Result<u8, Failure> {
    // Only Compose's check gets here with `version`.
    if matches!(args.action, Action::Version { .. }) {
        return Box::pin(command::compose::check(config(&args), output)).await;
    }
    let client = Client::connect(config(&args)).await?;
    match args.action {
        Action::Lock { action } => return lock(&client, action, output).await,
        Action::Job { action } => return command::job::act(&client, action, output).await,
        Action::Semaphore {
            action: SemaphoreAction::Resize { name, size },
        } => {
            client.resize_semaphore(&name, size).await?;
            output.changed(&json!({"name": name, "size": size}))?;
        }
        Action::Semaphore {
            action: SemaphoreAction::Run(options),
        } => return command::run::run(&client, options, output).await,
        Action::Elect { action } => match action {
            ElectAction::Run(options) => return command::run::run(&client, options, output).await,
            ElectAction::Show { name } => command::elect::show(&client, &name, output).await?,
            ElectAction::Observe { name } => {
                command::elect::observe(&client, &name, output).await?;
            }
        },
        Action::Barrier {
            action:
                BarrierAction::Wait {
                    name,
                    parties,
                    timeout,
                },
        } => command::barrier::wait(&client, name, parties, timeout, output).await?,
        Action::Watch { name, prefix } => {
            command::watch::watch(&client, name, prefix, output).await?;
        }
        Action::Queue { action } => return command::queue::act(&client, action, output).await,
        Action::Topic { action } => command::topic::act(&client, action, output).await?,
        Action::Schedule { action } => command::schedule::act(&client, action, output).await?,
        Action::Cache { action } => return command::cache::act(&client, action, output).await,
        Action::Deadlocks => command::deadlocks::show(&client, output).await?,
        Action::Slow { limit } => command::slow::show(&client, limit, output).await?,
        Action::Top { limit } => command::top::show(&client, limit, output).await?,
        Action::Session { action } => session(&client, action, output).await?,
        Action::User { action } => command::accounts::user(&client, action, output).await?,
        Action::Role { action } => command::accounts::role(&client, action, output).await?,
        Action::Token { action } => command::token::act(&client, action, output).await?,
        Action::Quota { action } => command::quota::act(&client, action, output).await?,
        Action::Whoami => command::accounts::who_am_i(&client, output).await?,
        Action::Encryption { .. } => command::encryption::status(&client, output).await?,
        Action::Node { action } => command::node::act(&client, action, output).await?,
        Action::Shard { action } => shard(&client, action, output).await?,
        Action::Leader {
            action: LeaderAction::Transfer { node, shard, to },
        } => command::leader::transfer(&client, &node, shard, to.as_deref(), output).await?,
        Action::Backup { action } => command::backup::act(&client, action, output).await?,
        Action::Upgrade { action } => command::upgrade::act(&client, action, output).await?,
        Action::Status { watch } => command::status::show(&client, watch, output).await?,
        // These need no cluster and were done before.
        Action::Completions { .. }
        | Action::Version { .. }
        | Action::Certs { .. }
        | Action::Recover { .. } => {}
    }
    Ok(exit::OK)
}

async fn lock(client: &Client, action: LockAction, output: &Output) -> Result<u8, Failure> {
    match action {
        LockAction::Run(options) => return command::run::run(client, options, output).await,
        LockAction::Ls { prefix, limit } => {
            command::lock::list(client, &prefix, limit, output).await?;
        }
        LockAction::Show { name } => command::lock::show(client, &name, output).await?,
        LockAction::Validate { name, token } => {
            return command::lock::validate(client, &name, token, output).await;
        }
        LockAction::Records { prefix, limit } => {
            command::lock::records(client, &prefix, limit, output).await?;
        }
        LockAction::Forget { name } => {
            client.delete_lock_record(&name).await?;
            output.changed(&json!({"name": name, "removed": true}))?;
        }
    }
    Ok(exit::OK)
}

async fn shard(client: &Client, action: ShardAction, output: &Output) -> Result<(), Failure> {
    match action {
        ShardAction::Ls => command::status::shards(client, output).await,
        ShardAction::Compare => command::compare::compare(client, output).await,
    }
}

async fn session(client: &Client, action: SessionAction, output: &Output) -> Result<(), Failure> {
    match action {
        SessionAction::Ls { limit } => command::session::list(client, limit, output).await?,
        SessionAction::Show { id } => command::session::show_one(client, id, output).await?,
        SessionAction::Close { id, now } => {
            let release = if now {
                Release::Now
            } else {
                Release::AfterLease
            };
            command::session::close(client, id, release, output).await?;
        }
    }
    Ok(())
}
