//! What keeps strangers out: TLS on every port, and the rights of callers.
//!
//! Invariant: what is not protected is said at the start, in one line.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use lockstep_envelope::Keyring;
use tokio::{task::block_in_place, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    auth::Authorizer,
    net::transport::tls::{Tls, TlsError},
    process::{
        config::{Config, TlsMode},
        reload,
    },
    storage::Storage,
    telemetry::throttle::Throttle,
};

/// How often a node looks for the certificate that it waits for.
const LOOK: Duration = Duration::from_millis(200);

/// How this node is protected.
#[derive(Clone)]
pub(super) struct Security {
    pub(super) tls: Tls,
    pub(super) authorizer: Authorizer,
    /// The key file, and what it had at the start.
    keys: Option<(PathBuf, Keyring)>,
}

impl Security {
    /// As the configuration says.
    ///
    /// # Errors
    /// If certificates, rights or tokens are missing or wrong.
    pub(super) async fn open(config: &Config) -> anyhow::Result<Self> {
        let tls = match &config.tls_dir {
            Some(dir) => open_tls(dir, config).await?,
            None => Tls::OFF,
        };
        tls.advertise(&config.client_advertise);
        let authorizer = Authorizer::open(config.auth.as_ref(), config.allowed_hosts.clone())?;
        let danger = match (tls.mode(), authorizer.authenticates()) {
            (Some(TlsMode::Accept | TlsMode::Prefer), _) => Some(
                "plain text is accepted, and whoever speaks it can pose as a node: set tls_mode to require",
            ),
            (Some(TlsMode::Mesh | TlsMode::Require), true) => None,
            (Some(TlsMode::Mesh | TlsMode::Require), false) => {
                Some("whoever reaches this node may do everything on it: set auth_dir")
            }
            (None, true) => Some(
                "every port speaks plain text: tokens can be read on their way, and nodes do not know each other: set tls_dir",
            ),
            (None, false) => Some(
                "every port speaks plain text, and whoever reaches this node may do everything on it: set tls_dir and auth_dir",
            ),
        };
        // A node for development says so itself.
        if let Some(danger) = danger.filter(|_| config.dev.is_none()) {
            tracing::warn!("NOT SECURE: {danger} (docs/operate/security.md)");
        }
        let keys = config
            .encryption_key_file
            .clone()
            .map(|file| Keyring::read(&file).map(|keys| (file, keys)))
            .transpose()?;
        if tls.mode().is_some() || keys.is_some() || authorizer.authenticates() {
            forbid_core_dumps()?;
        }
        Ok(Self {
            tls,
            authorizer,
            keys,
        })
    }

    /// Takes new certificates, rights, tokens and keys until cancelled.
    pub(super) async fn follow(self, storage: Arc<Storage>, stop: CancellationToken) {
        let rotating = async {
            let Some((file, used)) = self.keys else {
                return;
            };
            let read = move || Keyring::read(&file).map_err(std::io::Error::other);
            let take = |keys| block_in_place(|| storage.rotate_key(&keys));
            reload::keep_current("encryption keys", used, read, take, stop.clone()).await;
        };
        tokio::join!(
            rotating,
            self.tls.follow(stop.clone()),
            self.authorizer.follow(stop.clone())
        );
    }
}

/// A node that has made its own key waits until an authority has certified it.
async fn open_tls(dir: &Path, config: &Config) -> Result<Tls, TlsError> {
    let (keys, told) = (config.tls_key_file.as_deref(), Throttle::new());
    loop {
        match Tls::with_keys(dir, keys, &config.name, config.tls_mode) {
            Err(error) if keys.is_some() && !matches!(error, TlsError::NoKeys(_)) => {
                if told.happened().is_some() {
                    tracing::warn!("waiting for a certificate: {error}");
                }
                sleep(LOOK).await;
            }
            opened => return opened,
        }
    }
}

/// A core dump would put keys, tokens and values on the disk.
fn forbid_core_dumps() -> std::io::Result<()> {
    use rustix::process;
    // Linux ignores the limit where a program collects the dumps.
    #[cfg(target_os = "linux")]
    process::set_dumpable_behavior(process::DumpableBehavior::NotDumpable)?;
    let none = process::Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    Ok(process::setrlimit(process::Resource::Core, none)?)
}
