//! Where the Redis is, and how to log in.
//!
//! Invariant: no message quotes the URL, its user or its password.

use std::{
    env, fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use lockstep_authority::outside::{OutsideTls, client_config, client_identity};
use percent_encoding::percent_decode_str;
use rustls::{ALL_VERSIONS, ClientConfig};

use crate::{
    args::ImportOptions,
    command::cache::namespace::{PASSWORD_VARIABLE, read},
    exit::Failure,
};

const DEFAULT_PORT: u16 = 6_379;
/// Where Linux distributions keep their CAs.
const SYSTEM_CAS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) database: Option<u32>,
    /// The arguments of `AUTH`. One alone is a password, as redis-cli reads `redis://WORD@HOST`.
    pub(super) login: Vec<Vec<u8>>,
    pub(super) tls: Option<Arc<ClientConfig>>,
}

impl Address {
    pub(super) fn new(options: &ImportOptions) -> Result<Self, Failure> {
        let bad = || {
            Failure::Usage("the URL must be redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or with TLS rediss://...".to_owned())
        };
        let (scheme, rest) = options.url.split_once("://").ok_or_else(bad)?;
        // From the right, so that a password may have an unescaped @ or /.
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (host, port, database) = parse_place(rest).ok_or_else(bad)?;
        let tls = match scheme {
            "rediss" => Some(Arc::new(tls(options)?)),
            "redis" if options.redis_ca.is_some() || options.redis_cert.is_some() => {
                let words = "--redis-ca and --redis-cert need a URL that begins with rediss://";
                return Err(Failure::Usage(words.to_owned()));
            }
            "redis" => None,
            _ => return Err(bad()),
        };
        let decode = |text: &str| -> Vec<u8> { percent_decode_str(text).collect() };
        let (user, password) = credentials.split_once(':').unzip();
        let user = Some(decode(user.unwrap_or(credentials))).filter(|it| !it.is_empty());
        let password = match (&options.redis_password_file, password) {
            (Some(file), _) => {
                let text = read("--redis-password-file", file)?;
                Some(text.trim_matches(['\r', '\n']).as_bytes().to_vec())
            }
            (None, Some(password)) => Some(decode(password)),
            (None, None) => env::var(PASSWORD_VARIABLE).ok().map(String::into_bytes),
        };
        let password = password.filter(|it| user.is_some() || !it.is_empty());
        let login = user.into_iter().chain(password).collect();
        Ok(Self {
            host,
            port,
            database,
            login,
            tls,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "Redis at [{}]:{}", self.host, self.port),
            false => write!(f, "Redis at {}:{}", self.host, self.port),
        }
    }
}

/// Reads `HOST[:PORT][/DATABASE]`.
fn parse_place(text: &str) -> Option<(String, u16, Option<u32>)> {
    let (place, database) = match text.split_once('/').unwrap_or((text, "")) {
        (place, "") => (place, None),
        (place, number) => (place, Some(number.parse().ok()?)),
    };
    let (host, port) = match place.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
        Some(_) | None => (place, DEFAULT_PORT),
    };
    let ipv6 = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let is_name = host
        .chars()
        .all(|it| it.is_alphanumeric() || "-._".contains(it));
    let host = ipv6
        .or(is_name.then_some(host))
        .filter(|it| !it.is_empty())?;
    Some((host.to_owned(), port, database))
}

fn tls(options: &ImportOptions) -> Result<ClientConfig, Failure> {
    let system = || {
        let usual = SYSTEM_CAS.into_iter().find(|it| Path::new(it).is_file());
        env::var_os("SSL_CERT_FILE")
            .map(PathBuf::from)
            .or(usual.map(PathBuf::from))
    };
    let file = options.redis_ca.clone().or_else(system);
    let file =
        file.ok_or_else(|| Failure::Usage("this system has no CAs: use --redis-ca".to_owned()))?;
    let authorities = read("--redis-ca", &file)?;
    let mut identity = String::new();
    if let (Some(certificate), Some(key)) = (&options.redis_cert, &options.redis_key) {
        identity = [
            read("--redis-cert", certificate)?,
            read("--redis-key", key)?,
        ]
        .join("\n");
        client_identity(&identity).map_err(|why| Failure::Usage(format!("--redis-cert {why}")))?;
    }
    let tls = OutsideTls {
        authorities: &authorities,
        identity: &identity,
    };
    client_config(tls, ALL_VERSIONS).map_err(|error| Failure::Usage(format!("--redis-ca: {error}")))
}
