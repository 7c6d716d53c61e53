//! `HELLO`, `AUTH`, `RESET` and `CLIENT`: who is on a connection, and what it speaks.
//!
//! Invariant: a command that fails changes nothing about the connection, unless it ends it.

use bytes::Bytes;
use tonic::Code;

use super::{Muting, Selected, Session, Tenant, Tracking};
use crate::{
    auth::{Caller, Urgency},
    error::fault::Fault,
    frontend::redis::clients::Profile,
    net::transport::{REDIS, origin::Origin},
    process::memory::PermitKind,
    service::redis::{
        commands::{Action, Command, REDIS_VERSION, SessionCommand, split, word},
        number,
        reply::{Error, Outcome, Protocol, Reply, quote},
    },
    telemetry::metrics,
};

pub(super) const NO_AUTH: Error = Error::fixed("NOAUTH Authentication required.");
/// Redis's words, by which clients know to connect again.
const TOO_MANY_CLIENTS: Error = Error::fixed("ERR max number of clients reached");
/// Longest name of a connection.
const MAX_NAME_BYTES: usize = 1_024;

pub(super) const fn is_open_to_strangers(command: &Command) -> bool {
    use SessionCommand::{Auth, Hello, Quit, Reset};
    matches!(command.action, Action::Session(Auth | Hello | Quit | Reset))
}

/// `error` if the caller is not known. Any other refusal keeps its own words.
fn unknown(fault: Fault, error: impl FnOnce(&str) -> Error) -> Error {
    if fault.code != Code::Unauthenticated {
        return fault.into();
    }
    metrics::get().refused(fault.reason.as_str());
    error(&fault.message)
}

fn wrong_password(why: &str) -> Error {
    Error::verbatim(format!("WRONGPASS invalid username-password pair: {why}"))
}

fn check_name(name: &[u8]) -> Result<(), Error> {
    if name.len() > MAX_NAME_BYTES {
        return Err(Error::new(format_args!(
            "a client's name may have {MAX_NAME_BYTES} bytes"
        )));
    }
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(Error::new(
            "Client names cannot contain spaces, newlines or special characters.",
        ));
    }
    Ok(())
}

fn is_on(mode: &[u8]) -> Result<bool, Error> {
    match word(mode).as_str() {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(Error::SYNTAX),
    }
}

impl Session {
    /// Identifies a caller that needs no `AUTH`, so that its first command may already be large.
    pub(in crate::frontend::redis) async fn begin(&mut self) {
        if !self.services.authorizer.authenticates()
            || matches!(self.remote.origin, Origin::Certified(_))
        {
            // If the connection goes on, its first command tries again, and gets the error.
            if let Err(error) = self.identify_by_certificate("connect").await
                && self.is_closing
            {
                self.close_with(error);
            }
        }
    }

    pub(super) async fn identify_by_certificate(
        &mut self,
        command: &'static str,
    ) -> Result<(), Error> {
        let caller = self
            .services
            .authorizer
            .identify(&self.remote, None, command)
            .await;
        self.adopt(caller.map_err(|fault| unknown(fault, |_| NO_AUTH))?)
    }

    /// See [`Caller::leased`]. A node that was paused waits so for its rights, instead of refusing the next command.
    pub(in crate::frontend::redis) fn leased(
        &self,
        urgency: Urgency,
    ) -> impl Future<Output = ()> + use<> {
        let caller = self.caller();
        let waiting = caller.filter(|it| it.check_lease(urgency).is_err());
        let waiting = waiting.cloned();
        async move {
            if let Some(caller) = waiting {
                caller.leased(urgency).await;
            }
        }
    }

    fn adopt(&mut self, caller: Caller) -> Result<(), Error> {
        let (memory, kind) = (self.services.entry.memory(), PermitKind::RedisConnections);
        let fits = |bytes| memory.admits_permits(kind, bytes);
        if caller.name().is_some_and(|it| !self.client.admit(it, fits)) {
            metrics::get().connections.turned_away(REDIS.name);
            self.is_closing = true;
            return Err(TOO_MANY_CLIENTS);
        }
        let stream = caller.stream()?;
        self.client
            .with_profile(|it| it.user = caller.name().cloned());
        self.tenant = Tenant::of(&caller);
        self.caller = Some((caller, stream));
        // It has the rights of the caller before.
        self.selected = Selected::new(&self.tenant, self.selected.number);
        Ok(())
    }

    /// The password is a token, which identifies its user.
    async fn log_in(
        &mut self,
        user: &[u8],
        token: &[u8],
        command: &'static str,
    ) -> Result<(), Error> {
        let token = String::from_utf8_lossy(token);
        let caller = self
            .services
            .authorizer
            .identify(&self.remote, Some(&token), command)
            .await;
        let caller = caller.map_err(|fault| unknown(fault, wrong_password))?;
        if user != b"default" && caller.name().is_none_or(|name| name.as_bytes() != user) {
            return Err(wrong_password(
                "the user must be `default`, or the owner of the token",
            ));
        }
        self.adopt(caller)
    }

    pub(super) async fn auth(&mut self, args: &[Bytes]) -> Outcome {
        let (user, token) = match args {
            [_] if !self.services.authorizer.authenticates() => {
                return Err(Error::new(
                    "AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
                ));
            }
            [token] => (&b"default"[..], token),
            [user, token] => (&user[..], token),
            _ => return Err(Error::SYNTAX),
        };
        self.log_in(user, token, "auth").await.map(|()| Reply::OK)
    }

    pub(super) async fn hello(&mut self, args: &[Bytes]) -> Outcome {
        let protocol = match args.first().map(|version| number::integer(version)) {
            None => self.protocol,
            Some(Some(2)) => Protocol::Resp2,
            Some(Some(3)) => Protocol::Resp3,
            Some(Some(_)) => return Err(Error::fixed("NOPROTO unsupported protocol version")),
            Some(None) => {
                return Err(Error::new(
                    "Protocol version is not an integer or out of range",
                ));
            }
        };
        let (mut options, mut login, mut name) = (args.get(1..).unwrap_or_default(), None, None);
        while let [option, rest @ ..] = options {
            options = match (word(option).as_str(), rest) {
                ("auth", [user, token, rest @ ..]) => {
                    login = Some((user, token));
                    rest
                }
                ("setname", [new, rest @ ..]) => {
                    check_name(new)?;
                    name = Some(new);
                    rest
                }
                _ => {
                    return Err(Error::new(format_args!(
                        "Syntax error in HELLO option '{}'",
                        quote(option)
                    )));
                }
            };
        }
        match login {
            Some((user, token)) => self.log_in(user, token, "hello").await?,
            None if self.caller.is_none() => self.identify_by_certificate("hello").await?,
            None => {}
        }
        if let Some(name) = name {
            self.set_name(name);
        }
        self.protocol = protocol;
        let fields = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(REDIS_VERSION)),
            (
                "proto",
                Reply::Integer(if protocol == Protocol::Resp3 { 3 } else { 2 }),
            ),
            ("id", Reply::count(self.client.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(
            fields
                .map(|(name, value)| (Reply::bulk(name), value))
                .into(),
        ))
    }

    fn set_name(&mut self, name: &[u8]) {
        self.selected.observer.take();
        let name = String::from_utf8_lossy(name).into_owned();
        self.client.with_profile(|it| it.name = name);
    }

    pub(super) async fn reset(&mut self) -> Reply {
        self.subscriptions.end().await;
        self.caller = None;
        self.protocol = Protocol::Resp2;
        self.selected = Selected::new(&self.tenant, 0);
        self.tracking = Tracking::default();
        self.muting = Muting::default();
        self.transaction.unwatch();
        self.client.with_profile(|it| *it = Profile::default());
        self.begin().await;
        Reply::status("RESET")
    }

    pub(super) async fn client(&mut self, args: &[Bytes]) -> Outcome {
        let (([name], args), client) = (split(args)?, &self.client);
        match (word(name).as_str(), args) {
            ("id", []) => Ok(Reply::count(client.id)),
            ("getname", []) => Ok(match client.with_profile(|it| it.name.clone()) {
                name if name.is_empty() => Reply::Nil,
                name => Reply::bulk(name),
            }),
            ("setname", [name]) => {
                check_name(name)?;
                self.set_name(name);
                Ok(Reply::OK)
            }
            ("setinfo", [what, value]) => {
                if !value.iter().all(u8::is_ascii_graphic) {
                    return Err(Error::new(format_args!(
                        "{} cannot contain spaces, newlines or special characters.",
                        quote(what)
                    )));
                }
                let value = quote(value);
                match word(what).as_str() {
                    "lib-name" => client.with_profile(|it| it.library = value),
                    "lib-ver" => client.with_profile(|it| it.library_version = value),
                    _ => {
                        let what = quote(what);
                        return Err(Error::new(format_args!("Unrecognized option '{what}'")));
                    }
                }
                Ok(Reply::OK)
            }
            ("info", []) => Ok(Reply::Text(client.info())),
            ("list", filter) => Box::pin(self.list_clients(filter)).await,
            (name @ ("tracking" | "caching" | "getredir" | "trackinginfo"), _) => {
                Box::pin(self.tracking_command(name, args)).await
            }
            ("reply", [mode]) => self.set_reply_mode(mode),
            // Clients are never evicted.
            ("no-evict", [mode]) => is_on(mode).map(|_| Reply::OK),
            // Only eviction notices that a key is read.
            ("no-touch", [mode]) => match is_on(mode)? && Box::pin(self.sees_eviction()).await? {
                true => Err(Error::new(
                    "Lockstep does not serve CLIENT NO-TOUCH ON while a database evicts: every read counts as a use",
                )),
                false => Ok(Reply::OK),
            },
            _ => Err(Error::subcommand("CLIENT", name)),
        }
    }
}
