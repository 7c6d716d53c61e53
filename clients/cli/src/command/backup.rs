//! `backup save` and `backup restore`; `backup verify` and the restore of chosen names have modules of their own.
//!
//! Invariants: a file under the requested name is a complete backup, and is on disk. What goes to
//! standard output ends with the backup's checksum only if it is complete, and nothing goes there before the
//! cluster has agreed. A restore begins only once the whole backup was read and found right.

mod inventory;
mod partial;
mod verify;

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek as _, Write},
    path::Path,
    pin::Pin,
};

use lockstep_client::{
    BackupContents, BackupPart, BackupPartKind, BackupVerifier, Client, Reason, RequestError,
    RestoreExpired, RestoreProgress,
};
use lockstep_envelope::Keyring;
use lockstep_model::text::{printable, several};
use tokio::{sync::mpsc, task::spawn_blocking};

use self::inventory::Inventory;
pub(crate) use self::verify::verify;
use crate::{
    args::{BackupAction, Format},
    backup_file::{
        FileError, Reader, Record, Writer, copy_if_backup,
        replay::{Content, Replay},
        sealed::Sealed,
    },
    exit::Failure,
    new_file::NewFile,
    output::Output,
    row::{BackupRestored, BackupSaved, Expired, Held},
};

/// Parts that wait for the connection: a quarter of a megabyte each.
const PARTS_AHEAD: usize = 4;

/// Does what was asked for.
pub(crate) async fn act(
    client: &Client,
    action: BackupAction,
    output: &Output,
) -> Result<(), Failure> {
    let (BackupAction::Save {
        encryption_key_file,
        ..
    }
    | BackupAction::Restore {
        encryption_key_file,
        ..
    }
    | BackupAction::Verify {
        encryption_key_file,
        ..
    }) = &action;
    let keys = encryption_key_file
        .as_deref()
        .map(Keyring::read)
        .transpose()?;
    let keys = keys.as_ref();
    match action {
        BackupAction::Save { file, .. } if is_dash(&file) => print(client, keys, output).await,
        BackupAction::Save { file, .. } => save(client, &file, keys, output).await,
        BackupAction::Restore {
            file,
            queue,
            namespace,
            ..
        } if !queue.is_empty() || !namespace.is_empty() => {
            partial::restore(client, &file, keys, [&queue, &namespace], output).await
        }
        BackupAction::Restore { file, .. } => restore(client, &file, keys, output).await,
        // It needs no cluster, and was done before.
        BackupAction::Verify { .. } => Ok(()),
    }
}

/// True for `-`, which stands for standard input and output.
fn is_dash(file: &Path) -> bool {
    file == Path::new("-")
}

/// Writes a backup to standard output. What is said about it goes to standard error.
async fn print(client: &Client, keys: Option<&Keyring>, output: &Output) -> Result<(), Failure> {
    if output.is_terminal() {
        let words = "a backup is not for a terminal: name a file, or pipe it";
        return Err(Failure::Usage(words.to_owned()));
    }
    // One that nobody reads to its end is no backup: that is an error, unlike elsewhere.
    let failed = |error: io::Error| cannot(Path::new("standard output"), "be written", &error);
    let saved = write(client, output.bytes(), keys, output, failed).await?;
    output.progress(format_args!(
        "saved {} of cluster {} with {}: {} bytes",
        several(saved.shards.into(), "shard"),
        saved.cluster_id,
        saved.held,
        saved.file_bytes
    ));
    Ok(())
}

async fn save(
    client: &Client,
    file: &Path,
    keys: Option<&Keyring>,
    output: &Output,
) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        if error.kind() == io::ErrorKind::AlreadyExists {
            Failure::Usage(format!("{} exists: name another file", file.display()))
        } else {
            cannot(file, "be written", &error)
        }
    };
    let (new, out) = NewFile::create(file).map_err(failed)?;
    let mut saved = write(client, &out, keys, output, failed).await?;
    saved.file_bytes = out.metadata().map_err(failed)?.len();
    saved.file = file.display().to_string();
    new.finish(&out).map_err(failed)?;
    match output.format() {
        Format::Json => output.json(&saved),
        Format::Table => output.write(&format!(
            "saved {} of cluster {} with {} to {}: {} bytes of state, {} in the file\n",
            several(saved.shards.into(), "shard"),
            saved.cluster_id,
            saved.held,
            saved.file,
            saved.state_bytes,
            saved.file_bytes
        )),
    }
}

/// Writes a whole backup; what there is to say of it.
async fn write<W: Write>(
    client: &Client,
    out: W,
    keys: Option<&Keyring>,
    output: &Output,
    failed: impl Fn(io::Error) -> Failure,
) -> Result<BackupSaved, Failure> {
    let mut backup = client.backup_with_contents(keys.is_some()).await?;
    let mut next = backup.next().await?;
    let out = BufWriter::new(Sealed::new(out, keys));
    let mut writer = Writer::new(out).map_err(&failed)?;
    let mut saved = BackupSaved {
        file: String::new(),
        cluster_id: String::new(),
        shards: 0,
        state_bytes: 0,
        file_bytes: 0,
        held: Held::default(),
    };
    // Decodes up to the last namespace: those come early, and nothing later is of interest here.
    let mut verifier = keys.is_none().then(BackupVerifier::default);
    while let Some(part) = next {
        if let Some(mut reading) = verifier.take()
            && reading.take(&part).is_ok()
        {
            match reading.without_credentials() {
                Some(names) => warn_of_credentials(names, output),
                None => verifier = Some(reading),
            }
        }
        match part.kind() {
            BackupPartKind::Head { cluster_id, shards } => {
                saved.cluster_id = cluster_id;
                saved.shards = shards;
            }
            BackupPartKind::Chunk { bytes } => saved.state_bytes += bytes,
            BackupPartKind::Shard { .. } | BackupPartKind::End => {}
        }
        writer.part(&part).map_err(&failed)?;
        next = backup.next().await?;
    }
    if let Some(contents) = backup.contents() {
        saved.held = held(contents);
    }
    let (bytes, _) = writer.finish().map_err(&failed)?;
    saved.file_bytes = bytes;
    Ok(saved)
}

fn warn_of_credentials(namespaces: &[String], output: &Output) {
    if !namespaces.is_empty() {
        output.hint(format_args!(
            "this backup is not encrypted, so it lacks the Redis credentials of {}. After a restore, changes for Redis wait \
             in the cluster until you give the credentials again with `lockstepctl cache ns update`",
            printable(&namespaces.join(", "))
        ));
    }
}

const fn held(contents: BackupContents) -> Held {
    Held {
        queues: contents.queues,
        messages: contents.messages,
        namespaces: contents.namespaces,
        keys: contents.keys,
        consistent: contents.is_consistent,
    }
}

async fn restore(
    client: &Client,
    file: &Path,
    keys: Option<&Keyring>,
    output: &Output,
) -> Result<(), Failure> {
    let (opened, inventory) = check(file, keys).await?;
    let (outgoing, mut pieces, reading) = start_reading(file, opened, keys)?;
    output.progress("sending the backup");
    let progress = client.restore_parts(outgoing).await;
    if progress.as_ref().is_ok_and(|it| !it.is_complete) {
        let mut replay = Replay::default();
        while let Some(content) = pieces.recv().await {
            replay.take(client, content).await?;
        }
    }
    drop(pieces);
    // A file that is no backup is the cause of what the cluster says then.
    reading.await?;
    let progress = progress.map_err(interrupted)?;
    client.finish_restore(progress).await?;
    if progress.is_repeated {
        output.hint("the cluster had this backup already: nothing was changed");
    }
    warn_of_credentials(&inventory.without_credentials, output);
    report(
        &progress,
        inventory.summary.cluster_id,
        inventory.held,
        output,
    )
}

fn report(
    progress: &RestoreProgress,
    from_cluster_id: String,
    held: Held,
    output: &Output,
) -> Result<(), Failure> {
    let restored = progress.restored;
    let expired = progress.expired.map(expired);
    match output.format() {
        Format::Json => output.json(&BackupRestored {
            from_cluster_id,
            shards: restored.shards,
            tokens_above: restored.tokens_above,
            held,
            expired,
        }),
        Format::Table => output.write(&format!(
            "restored {} from cluster {from_cluster_id} with {held}; new tokens start above {}\n{}",
            several(restored.shards.into(), "shard"),
            restored.tokens_above,
            expired.map(|it| format!("{it}\n")).unwrap_or_default()
        )),
    }
}

const fn expired(expired: RestoreExpired) -> Expired {
    Expired {
        messages: expired.messages,
        keys: expired.keys,
        delays: expired.delays,
    }
}

/// Says what to do if the connection broke, which gives no reason.
fn interrupted(mut error: RequestError) -> Failure {
    if let RequestError::Refused(refusal) = &mut error
        && matches!(refusal.reason, Reason::Unknown(_))
    {
        refusal.message = format!(
            "the restore was interrupted, repeat it: {}",
            refusal.message
        );
    }
    error.into()
}

/// Opens a backup. What can be read only once is copied into a file without a name.
fn open(name: &Path) -> io::Result<File> {
    let mut copy = tempfile::tempfile()?;
    if is_dash(name) {
        copy_if_backup(io::stdin().lock(), &mut copy)?;
    } else {
        let file = File::open(name)?;
        if file.metadata()?.is_file() {
            return Ok(file);
        }
        copy_if_backup(file, &mut copy)?;
    }
    copy.rewind()?;
    Ok(copy)
}

/// Decodes all of a backup, to see that it is whole and what it holds. The file is at its start again.
async fn check(name: &Path, keys: Option<&Keyring>) -> Result<(File, Inventory), Failure> {
    let (name, keys) = (name.to_owned(), keys.cloned());
    let checked = spawn_blocking(move || {
        let unreadable = |error: io::Error| cannot(&name, "be read", &error);
        let mut file = open(&name).map_err(unreadable)?;
        let inventory = Inventory::read(Sealed::new(BufReader::new(&file), keys.as_ref()))
            .map_err(|error| no_backup(&name, &error))?;
        file.rewind().map_err(unreadable)?;
        Ok((file, inventory))
    });
    checked
        .await
        .map_err(|error| Failure::Other(error.to_string()))?
}

/// The parts of a backup, the contents that follow them in format 2, and the end of the reading.
type Reading = (
    mpsc::Receiver<BackupPart>,
    mpsc::Receiver<Content>,
    Pin<Box<dyn Future<Output = Result<(), Failure>> + Send>>,
);

/// Reading blocks. What it has read is sent meanwhile.
fn start_reading(name: &Path, file: File, keys: Option<&Keyring>) -> Result<Reading, Failure> {
    let reader = Reader::new(Sealed::new(BufReader::new(file), keys))
        .map_err(|error| no_backup(name, &error))?;
    let (parts, outgoing) = mpsc::channel(PARTS_AHEAD);
    let (contents, pieces) = mpsc::channel(PARTS_AHEAD);
    let reading = spawn_blocking(move || feed(reader, parts, &contents));
    let name = name.to_owned();
    let end = async move {
        let read = reading.await;
        let read = read.map_err(|error| Failure::Other(error.to_string()))?;
        read.map_err(|error| no_backup(&name, &error))
    };
    Ok((outgoing, pieces, Box::pin(end)))
}

/// Reads all records.
fn feed<R: Read>(
    mut reader: Reader<R>,
    parts: mpsc::Sender<BackupPart>,
    contents: &mpsc::Sender<Content>,
) -> Result<(), FileError> {
    // Closed after the last part, for which the cluster waits.
    let mut parts = Some(parts);
    while let Some(record) = reader.next()? {
        let is_taken = match record {
            Record::Part(part) => {
                let is_last = part.kind() == BackupPartKind::End;
                let is_sent = parts
                    .as_ref()
                    .is_some_and(|parts| parts.blocking_send(part).is_ok());
                if is_last {
                    parts = None;
                }
                is_sent
            }
            Record::Content(content) => contents.blocking_send(content).is_ok(),
        };
        if !is_taken {
            // The cluster has refused and says why, or has it all.
            break;
        }
    }
    Ok(())
}

fn cannot(file: &Path, what: &str, error: &io::Error) -> Failure {
    Failure::Other(format!("{} cannot {what}: {error}", file.display()))
}

fn no_backup(file: &Path, error: &FileError) -> Failure {
    Failure::Other(format!("{}: {error}", file.display()))
}
