//! Moves a backup between `lockstepctl` and a store. This runs in Jobs, so the operator never sees the data.
//!
//! Invariants: a file appears in the store only if `lockstepctl` has succeeded. A restore begins only once the whole
//! file has arrived with the expected checksum.

mod list;
mod store;

use std::{
    io::Write as _,
    path::PathBuf,
    process::{Output, Stdio},
};

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use object_store::{
    GetOptions, GetResult, ObjectStore, ObjectStoreExt as _, WriteMultipart, path::Path,
};
use ring::digest;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    process,
};

use store::Location;

/// Bytes of one part of an upload. S3 and Google take 10,000 parts, so a backup may have 156 GiB.
const PART_BYTES: usize = 16 << 20;
/// Parts on their way at a time: this bounds memory.
const PARTS_IN_FLIGHT: usize = 2;
/// Bytes read at a time: what a pipe holds.
const READ_BYTES: usize = 64 << 10;

/// What a Job does.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Copy this program, so that a container with lockstepctl can run it.
    Install {
        /// The new file.
        to: PathBuf,
    },
    /// Stream a backup into a store.
    Save {
        /// Which backup.
        #[command(flatten)]
        options: Options,
        /// Gets the backup's size and checksum. Kubernetes copies the default file into the status of the pod.
        #[arg(long, default_value = "/dev/termination-log")]
        receipt: PathBuf,
    },
    /// Restore a backup from a store.
    Restore {
        /// Which backup.
        #[command(flatten)]
        options: Options,
        /// Take the latest backup in the folder that --file names, and do nothing if there is none.
        #[arg(long)]
        latest: bool,
        /// Passed on to lockstepctl.
        #[arg(long)]
        queue: Vec<String>,
        /// Passed on to lockstepctl.
        #[arg(long)]
        namespace: Vec<String>,
        /// Gets what lockstepctl has said, if it succeeds.
        #[arg(long)]
        report: Option<PathBuf>,
    },
    /// Delete a backup from a store.
    Delete(Options),
    /// List the backups in the folder that --file names.
    List(Options),
}

/// Which backup.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(flatten)]
    location: Location,
    /// The checksum that a restored file must have.
    #[arg(long)]
    sha256: Option<String>,
    /// Passed on to lockstepctl.
    #[arg(long)]
    encryption_key_file: Option<PathBuf>,
}

/// What was saved.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) bytes: i64,
    pub(crate) sha256: String,
}

/// Carries a command out.
///
/// # Errors
/// If the store or `lockstepctl` fails.
#[tokio::main(flavor = "current_thread")]
pub async fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Install { to } => {
            std::fs::copy(std::env::current_exe()?, to)?;
            Ok(())
        }
        Command::Save { options, receipt } => {
            options.location.remove_partial_uploads()?;
            let (store, path) = options.location.open()?;
            let saved = save(&*store, &path, options.lockstepctl("save")).await?;
            Ok(std::fs::write(receipt, serde_json::to_vec(&saved)?)?)
        }
        Command::Restore {
            options,
            latest,
            queue,
            namespace,
            report,
        } => {
            let (store, mut path) = options.location.open()?;
            if *latest {
                let Some(found) = list::latest(&*store, &path).await? else {
                    let words = format!("{path} holds no backup, so the cluster starts empty");
                    return Ok(writeln!(std::io::stdout(), "{words}")?);
                };
                let name = lockstep_model::text::printable(found.as_ref());
                writeln!(std::io::stdout(), "the latest backup is {name}")?;
                path = found;
            }
            let mut lockstepctl = options.lockstepctl("restore");
            lockstepctl.args(queue.iter().map(|it| format!("--queue={it}")));
            lockstepctl.args(namespace.iter().map(|it| format!("--namespace={it}")));
            let said = restore(&*store, &path, options.sha256.as_deref(), lockstepctl).await?;
            if let Some(report) = report {
                std::fs::write(report, said)?;
            }
            Ok(())
        }
        Command::List(options) => {
            let (store, folder) = options.location.open()?;
            list::print(&*store, &folder, &mut std::io::stdout()).await
        }
        Command::Delete(options) => {
            options.location.remove_partial_uploads()?;
            let (store, path) = options.location.open()?;
            match store.delete(&path).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(error.into()),
            }
        }
    }
}

impl Options {
    /// The command, without its file.
    fn lockstepctl(&self, verb: &str) -> process::Command {
        let mut command = process::Command::new("lockstepctl");
        command.args(["backup", verb]).kill_on_drop(true);
        if let Some(keys) = &self.encryption_key_file {
            command.arg("--encryption-key-file").arg(keys);
        }
        command
    }
}

async fn save(
    store: &dyn ObjectStore,
    path: &Path,
    command: process::Command,
) -> anyhow::Result<Receipt> {
    // A Job that was restored runs again. Other errors than a missing file pass too: credentials may only allow writing.
    if let Ok(existing) = store.get(path).await {
        let bytes = i64::try_from(existing.meta.size)?;
        let sha256 = download(store, existing, &mut tokio::io::sink()).await?;
        return Ok(Receipt { bytes, sha256 });
    }
    let mut upload =
        WriteMultipart::new_with_chunk_size(store.put_multipart(path).await?, PART_BYTES);
    match pump(command, &mut upload).await {
        Ok(receipt) => {
            upload.finish().await?;
            Ok(receipt)
        }
        Err(error) => {
            // The first error is the cause.
            let _aborted = upload.abort().await;
            Err(error)
        }
    }
}

/// Uploads all that a command prints.
async fn pump(
    mut command: process::Command,
    upload: &mut WriteMultipart,
) -> anyhow::Result<Receipt> {
    let child = command.arg("-").stdout(Stdio::piped()).spawn();
    let mut child = child.context("cannot start lockstepctl")?;
    let mut output = child.stdout.take().context("lockstepctl has no output")?;
    let (mut bytes, mut sum) = (0, digest::Context::new(&digest::SHA256));
    let mut buffer = Vec::with_capacity(READ_BYTES);
    while output.read_buf(&mut buffer).await? > 0 {
        upload.wait_for_capacity(PARTS_IN_FLIGHT).await?;
        upload.write(&buffer);
        sum.update(&buffer);
        bytes += i64::try_from(buffer.len())?;
        buffer.clear();
    }
    let status = child.wait().await?;
    ensure!(status.success(), "lockstepctl failed ({status})");
    let sha256 = hex::encode(sum.finish().as_ref());
    Ok(Receipt { bytes, sha256 })
}

/// Returns the file's SHA-256.
///
/// object_store's retries are counted and timed from the start of a request, so a long download runs out of them. A new
/// request then asks for the rest, provided that the last one has brought something.
async fn download(
    store: &dyn ObjectStore,
    file: GetResult,
    to: &mut (impl AsyncWrite + Unpin),
) -> anyhow::Result<String> {
    let mut sum = digest::Context::new(&digest::SHA256);
    let (meta, mut chunks) = (file.meta.clone(), file.into_stream());
    let (mut received, mut requested_from) = (0, 0);
    loop {
        match chunks.try_next().await {
            Ok(None) => break,
            Ok(Some(chunk)) => {
                sum.update(&chunk);
                to.write_all(&chunk).await?;
                received += u64::try_from(chunk.len())?;
            }
            Err(_) if received > requested_from && meta.e_tag.is_some() => {
                requested_from = received;
                let options = GetOptions::new().with_range(Some(received..));
                let rest = store.get_opts(&meta.location, options).await?;
                ensure!(
                    rest.meta.e_tag == meta.e_tag,
                    "{} has changed during its download",
                    meta.location
                );
                chunks = rest.into_stream();
            }
            Err(error) => return Err(error.into()),
        }
    }
    to.flush().await?;
    Ok(hex::encode(sum.finish().as_ref()))
}

/// Returns what the command has printed: its hints, and then its result.
async fn restore(
    store: &dyn ObjectStore,
    path: &Path,
    sha256: Option<&str>,
    mut command: process::Command,
) -> anyhow::Result<Vec<u8>> {
    let copy = tempfile::NamedTempFile::new()?;
    let mut file = tokio::fs::File::from_std(copy.reopen()?);
    let found = download(store, store.get(path).await?, &mut file).await?;
    ensure!(
        sha256.is_none_or(|expected| expected == found),
        "{path} has another checksum, {found}: nothing was restored"
    );
    let output = command.arg(copy.path()).output().await;
    let Output {
        status,
        stdout,
        stderr,
    } = output.context("cannot start lockstepctl")?;
    std::io::stderr().write_all(&stderr)?;
    std::io::stdout().write_all(&stdout)?;
    ensure!(status.success(), "lockstepctl failed ({status})");
    Ok([stderr, stdout].concat())
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    /// Of `abc`, from FIPS 180-2.
    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    fn shell(script: &str) -> process::Command {
        let mut command = process::Command::new("sh");
        command.args(["-c", script, "sh"]);
        command
    }

    #[tokio::test]
    async fn only_what_was_saved_is_restored() {
        let (store, path) = (InMemory::new(), Path::from("file"));
        let receipt = save(&store, &path, shell("printf abc")).await.unwrap();
        assert_eq!((receipt.bytes, receipt.sha256.as_str()), (3, ABC));
        let again = save(&store, &path, shell("printf later")).await.unwrap();
        assert_eq!(again, receipt);
        let said = restore(&store, &path, Some(ABC), shell("cat $1; echo hint >&2")).await;
        assert_eq!(said.unwrap(), b"hint\nabc");
        assert!(restore(&store, &path, None, shell("false")).await.is_err());
        store.put(&path, "abd".into()).await.unwrap();
        assert!(
            restore(&store, &path, Some(ABC), shell("true"))
                .await
                .is_err()
        );
    }

    #[tokio::test]
    async fn a_backup_that_breaks_off_leaves_no_file() {
        let (store, path) = (InMemory::new(), Path::from("file"));
        let broken = shell("head -c 17000000 /dev/zero; exit 1");
        assert!(save(&store, &path, broken).await.is_err());
        assert!(store.head(&path).await.is_err());
    }
}
