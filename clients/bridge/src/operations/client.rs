//! Connecting, and sessions.
//!
//! Invariant: a caller that says who it is takes no other identity from the environment.

use std::{env, path::PathBuf};

use lockstep_client::{
    Client, ClientConfig, Priority, Release, Session, SessionOptions, SessionState,
};

use crate::{
    Error, Value,
    call::{Call, Named, Reply, Started, run},
    value::map,
};

impl Named for Session {
    const NAME: &'static str = "session";
}

/// `endpoints?`, `onlyEndpoints?`, `connectTimeout?`, `requestTimeout?`, the files `authority?`, `certificate?`, `key?`
/// and `tokenFile?`, and `token?`. What is left out comes from the variables that `lockstepctl` reads; an empty path
/// is no file. It has no target, and makes the client.
pub(super) fn connect(call: &mut Call) -> Started {
    let mut config = ClientConfig::default();
    let endpoints = call.optional::<Vec<String>>("endpoints")?;
    let is_off =
        |text: String| ["0", "f", "false", "n", "no", "off"].contains(&&*text.to_lowercase());
    config.only_endpoints = call.optional("onlyEndpoints")?.unwrap_or_else(|| {
        endpoints.is_none() && !variable("LOCKSTEP_ONLY_ENDPOINTS").is_none_or(is_off)
    });
    if let Some(lists) = endpoints.or_else(|| variable("LOCKSTEP_ENDPOINTS").map(|list| vec![list]))
    {
        let each = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
        config.endpoints = each.filter(|it| !it.is_empty()).map(Into::into).collect();
    }
    config.connect_timeout = call
        .optional("connectTimeout")?
        .unwrap_or(config.connect_timeout);
    config.request_timeout = call
        .optional("requestTimeout")?
        .unwrap_or(config.request_timeout);
    if config.connect_timeout.is_zero() || config.request_timeout.is_zero() {
        return Err(Error::invalid(
            "connectTimeout and requestTimeout must be more than 0",
        ));
    }
    let token = read_identity(call, &mut config)?;
    run(async move {
        let client = match token {
            Some(token) => Client::connect_with_token(config, &token).await?,
            None => Client::connect(config).await?,
        };
        Ok(Reply::object(client, ()))
    })
}

/// Sets the files of TLS and of the token, and returns the token that was given as text.
fn read_identity(call: &mut Call, config: &mut ClientConfig) -> Result<Option<String>, Error> {
    let file = |name| variable(name).map(PathBuf::from);
    let token = call.optional("token")?;
    config.authority = call.optional("authority")?.or_else(|| file("LOCKSTEP_CA"));
    config.certificate = call.optional("certificate")?;
    config.key = call.optional("key")?;
    config.token_file = call.optional("tokenFile")?;
    if token.is_some() && config.token_file.is_some() {
        return Err(Error::invalid("give either token or tokenFile"));
    }
    let named = [&config.certificate, &config.key, &config.token_file];
    if token.is_none() && named.iter().all(|path| path.is_none()) {
        config.token_file = file("LOCKSTEP_TOKEN_FILE");
        config.certificate = file("LOCKSTEP_CERT");
        // Under `lockstepctl queue consume --exec`, LOCKSTEP_KEY is the key of the message.
        let key =
            file("LOCKSTEP_KEY").filter(|key| file("LOCKSTEP_MESSAGE_KEY").as_ref() != Some(key));
        let key = key.or_else(|| file("LOCKSTEP_CERT_KEY"));
        config.key = key.filter(|_| config.certificate.is_some());
    }
    for path in [
        &mut config.authority,
        &mut config.certificate,
        &mut config.key,
        &mut config.token_file,
    ] {
        path.take_if(|path| path.as_os_str().is_empty());
    }
    Ok(token)
}

fn variable(name: &str) -> Option<String> {
    let text = env::var(name).ok()?.trim().to_owned();
    (!text.is_empty()).then_some(text)
}

/// Succeeds if a majority of the nodes answers, and accepts the caller. It needs no right.
pub(super) fn ping(call: &mut Call) -> Started {
    let client = call.this::<Client>()?;
    run(async move {
        let session = client.open_session(SessionOptions::default()).await?;
        Ok(session.close().await?)
    })
}

/// `ttl?`, `labels?`, `priority?`. Makes a session, and gives `{id}`.
pub(super) fn open_session(call: &mut Call) -> Started {
    let (client, mut options) = (call.this::<Client>()?, SessionOptions::default());
    options.ttl = call.optional("ttl")?.unwrap_or(options.ttl);
    options.labels = call.optional("labels")?.unwrap_or_default();
    options.priority = Priority(call.optional("priority")?.unwrap_or_default());
    run(async move {
        let session = client.open_session(options).await?;
        let value = map! {"id": session.id()};
        Ok(Reply::object(session, value))
    })
}

/// `session`, an id, and `now?`. Closes anybody's session, and gives how much longer it may keep its locks.
pub(super) fn close_session_by_id(call: &mut Call) -> Started {
    let (client, id) = (call.this::<Client>()?, call.required("session")?);
    let release = if call.flag("now")? {
        Release::Now
    } else {
        Release::AfterLease
    };
    run(async move { Ok(client.close_session(id, release).await?) })
}

/// Gives, without waiting, whether the session is open and not lost.
pub(super) fn is_alive(call: &mut Call) -> Started {
    let session = call.this::<Session>();
    let is_alive = session.is_ok_and(|it| matches!(it.state(), SessionState::Alive { .. }));
    run(async move { Ok(is_alive) })
}

/// Fails when the session is lost, and gives null when it is closed.
pub(super) fn session_lost(call: &mut Call) -> Started {
    let session = call.this::<Session>()?;
    run(async move {
        let loss = session.while_open(session.lost()).await;
        loss.map_or(Ok(Value::Null), |loss| Err(loss.into()))
    })
}

/// Ends the session: its holds are lost.
pub(super) fn close_session(call: &mut Call) -> Started {
    let (session, close) = (call.this::<Session>()?, call.closer());
    run(async move {
        close();
        Ok(session.close().await?)
    })
}
