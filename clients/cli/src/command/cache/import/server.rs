//! The Redis that is copied: logging in, its databases, and reconnecting.
//!
//! Invariant: a cursor goes only to the process that gave it out. Another would silently skip keys.

use std::{io, sync::Arc, time::Duration};

use lockstep_resp::{Connection, Pipeline, Reply};
use rustls::pki_types::ServerName;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;

use super::address::Address;
use crate::{command::cache::namespace::PASSWORD_VARIABLE, exit::Failure};

/// How many databases the Redis port has.
pub(super) const DATABASES: u32 = 64;
/// For connecting and logging in.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Memory for one reply. Sizes are estimated before a read, so only a wrong estimate reaches this.
const MAX_REPLY_BYTES: usize = 512 << 20;
/// Pauses before each new connection, in milliseconds: enough for an idle timeout or a proxy's restart.
const RECONNECT_PAUSES: [u64; 3] = [0, 500, 2_000];

pub(super) struct Server {
    address: Address,
    connection: Connection,
    selected: u32,
    /// Empty if the user may not run `INFO`.
    info: String,
}

impl Server {
    pub(super) async fn connect(address: Address) -> Result<Self, Failure> {
        let selected = address.database.unwrap_or(0);
        let (connection, info) = log_in(&address, selected).await?;
        Ok(Self {
            address,
            connection,
            selected,
            info,
        })
    }

    pub(super) fn is_cluster(&self) -> bool {
        field(&self.info, "cluster_enabled") == Some("1")
    }

    /// The databases to copy, empty ones too, each with its number of keys.
    pub(super) async fn databases(&mut self) -> Result<Vec<(u32, u64)>, Failure> {
        let mut found = vec![(self.selected, self.size().await?)];
        if self.address.database.is_some() {
            return Ok(found);
        }
        let number = |line: &str| {
            line.strip_prefix("db")?
                .split_once(':')?
                .0
                .parse::<u32>()
                .ok()
        };
        let used: Vec<u32> = self.info.lines().filter_map(number).collect();
        let beyond = used.iter().copied().filter(|it| *it >= DATABASES);
        for database in (1..DATABASES).chain(beyond) {
            let Some(error) = self.try_select(database).await? else {
                found.push((database, self.size().await?));
                continue;
            };
            let is_unknown = self.info.is_empty() && error.starts_with("NOPERM");
            if is_unknown || used.iter().any(|it| *it >= database) {
                let remedy = "allow SELECT, or end the URL with /0 to copy only that database";
                return Err(self.refused("SELECT", &format!("{error}; {remedy}")));
            }
            break;
        }
        Ok(found)
    }

    async fn size(&mut self) -> Result<u64, Failure> {
        match self.call(&[b"DBSIZE"]).await? {
            Reply::Integer(keys) => Ok(keys.unsigned_abs()),
            Reply::Error(error) => Err(self.refused("DBSIZE", &error)),
            Reply::Nil | Reply::String(_) | Reply::Array(_) | Reply::TooLarge => {
                Err(self.refused("DBSIZE", "the reply is no number"))
            }
        }
    }

    pub(super) async fn select(&mut self, database: u32) -> Result<(), Failure> {
        let error = self.try_select(database).await?;
        error.map_or(Ok(()), |error| Err(self.refused("SELECT", &error)))
    }

    /// Redis's error, if it refuses.
    async fn try_select(&mut self, database: u32) -> Result<Option<String>, Failure> {
        let number = database.to_string();
        if database != self.selected
            && let Reply::Error(error) = self.call(&[b"SELECT", number.as_bytes()]).await?
        {
            return Ok(Some(error));
        }
        self.selected = database;
        Ok(None)
    }

    pub(super) fn refused(&self, command: &str, error: &str) -> Failure {
        let address = &self.address;
        Failure::Other(match error.starts_with("NOAUTH") {
            true => format!(
                "{address} wants a password: use --redis-password-file or {PASSWORD_VARIABLE}"
            ),
            false => format!("{address} refuses {command}: {error}"),
        })
    }

    pub(super) async fn call(&mut self, words: &[&[u8]]) -> Result<Reply, Failure> {
        Ok(self
            .send(&Pipeline::of(words))
            .await?
            .pop()
            .unwrap_or_default())
    }

    /// The commands may be sent several times.
    pub(super) async fn send(&mut self, pipeline: &Pipeline) -> Result<Vec<Reply>, Failure> {
        let mut replies = self.connection.send(pipeline).await;
        for pause in RECONNECT_PAUSES {
            let (Err(_), Some(process)) = (&replies, field(&self.info, "run_id")) else {
                break;
            };
            sleep(Duration::from_millis(pause)).await;
            if let Ok((connection, info)) = Box::pin(log_in(&self.address, self.selected)).await {
                if field(&info, "run_id") != Some(process) {
                    replies = Err(io::Error::other("it has restarted or failed over"));
                    break;
                }
                self.connection = connection;
                replies = self.connection.send(pipeline).await;
            }
        }
        let address = &self.address;
        replies.map_err(|error| {
            Failure::Unreachable(format!("lost {address}: {error}; run the import again"))
        })
    }
}

async fn open(address: &Address) -> io::Result<Connection> {
    let tcp = TcpStream::connect((address.host.as_str(), address.port)).await?;
    tcp.set_nodelay(true)?;
    let Some(config) = &address.tls else {
        return Ok(Connection::new(tcp, MAX_REPLY_BYTES));
    };
    let name = ServerName::try_from(address.host.clone()).map_err(io::Error::other)?;
    let tls = Box::pin(TlsConnector::from(Arc::clone(config)).connect(name, tcp)).await?;
    Ok(Connection::new(tls, MAX_REPLY_BYTES))
}

/// A connection, and the server's `INFO`.
async fn log_in(address: &Address, database: u32) -> Result<(Connection, String), Failure> {
    let mut pipeline = Pipeline::default();
    if !address.login.is_empty() {
        let mut words: Vec<&[u8]> = vec![b"AUTH"];
        words.extend(address.login.iter().map(Vec::as_slice));
        pipeline.add(&words);
    }
    if database != 0 {
        pipeline.add(&[b"SELECT", database.to_string().as_bytes()]);
    }
    pipeline.add(&[b"INFO"]);
    let opened = timeout(CONNECT_TIMEOUT, async {
        let mut connection = open(address).await?;
        let replies = connection.send(&pipeline).await?;
        io::Result::Ok((connection, replies))
    });
    let opened = opened.await.unwrap_or_else(|late| Err(late.into()));
    let (connection, replies) = opened.map_err(|error| {
        let check = match address.tls {
            Some(_) => "that it speaks TLS, --redis-ca and --redis-cert",
            None => "and whether it needs rediss://",
        };
        Failure::Unreachable(format!(
            "cannot connect to {address}: {error}; check the address, {check}"
        ))
    })?;
    let mut replies = replies.into_iter();
    if !address.login.is_empty()
        && let Some(Reply::Error(error)) = replies.next()
    {
        // Only the code: the rest of an error may quote the command.
        let code = error.split(' ').next().unwrap_or_default();
        return Err(Failure::Other(format!(
            "{address} refuses the login ({code}): check the user and the password, or give none if it has none"
        )));
    }
    if database != 0
        && let Some(Reply::Error(error)) = replies.next()
    {
        return Err(Failure::Other(format!("{address} refuses SELECT: {error}")));
    }
    let Some(Reply::String(info)) = replies.next() else {
        return Ok((connection, String::new()));
    };
    let info = String::from_utf8_lossy(&info).into_owned();
    // A replica without its data would look empty, and --prune would delete everything.
    if field(&info, "redis_mode") == Some("sentinel")
        || field(&info, "master_link_status") == Some("down")
    {
        return Err(Failure::Other(format!(
            "{address} is a Sentinel, or a replica that is out of sync: give the primary's address"
        )));
    }
    Ok((connection, info))
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
