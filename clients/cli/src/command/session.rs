//! `session ls`, `session show` and `session close`.
//!
//! Invariant: what is shown of a session is what the cluster says of it, and nothing else.

use lockstep_client::{Client, Release, SessionId, SessionInfo, SessionView};

use crate::{
    args::Format,
    command::{collect, lock::mode_in_words},
    exit::Failure,
    output::Output,
    row::{Closed, Session, SessionList, SessionShown},
    span::{show, show_age},
    table::{Cell, Table, printable},
};

/// Lists the open sessions.
pub(crate) async fn list(client: &Client, limit: u32, output: &Output) -> Result<(), Failure> {
    let page = |rows, token: String| async move { client.list_sessions(rows, &token).await };
    let (sessions, truncated) = collect(limit, page).await?;
    match output.format() {
        Format::Json => {
            let sessions = sessions.iter().map(Session::from).collect();
            output.json(&SessionList {
                sessions,
                truncated,
            })?;
        }
        Format::Table => {
            let head = [
                "SESSION", "STATE", "TTL", "AGE", "EPOCH", "PRIORITY", "SHARDS", "LABELS",
            ];
            let mut table = Table::new(head);
            for session in &sessions {
                table.row(cells(session));
            }
            output.write(&table.render(output.has_colour()))?;
            if sessions.is_empty() {
                output.progress("no session is open");
            }
        }
    }
    if truncated {
        output.hint(format_args!(
            "only the first {limit} are shown: raise --limit"
        ));
    }
    Ok(())
}

fn labels(session: &SessionInfo) -> String {
    let labels = session.labels.iter();
    let labels: Vec<String> = labels
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    labels.join(" ")
}

fn cells(session: &SessionInfo) -> [Cell; 8] {
    [
        session.id.to_string().into(),
        if session.ending { "ending" } else { "open" }.into(),
        show(session.ttl).into(),
        show_age(session.opened).into(),
        session.epoch.0.into(),
        session.priority.0.into(),
        session.shards.len().into(),
        labels(session).into(),
    ]
}

/// Shows one session, and what it holds and waits for.
pub(crate) async fn show_one(
    client: &Client,
    id: SessionId,
    output: &Output,
) -> Result<(), Failure> {
    let session = client.get_session(id).await?;
    match output.format() {
        Format::Json => output.json(&SessionShown::from(&session)),
        Format::Table => output.write(&in_words(&session, output.has_colour())),
    }
}

fn in_words(
    SessionView {
        info,
        locks,
        more_locks,
    }: &SessionView,
    colour: bool,
) -> String {
    let state = if info.ending { "ending" } else { "open" };
    let mut text = format!(
        "session {}, {state} for {}, with a TTL of {}\n{}\n",
        info.id,
        show_age(info.opened),
        show(info.ttl),
        printable(&labels(info)),
    );
    let mut table = Table::new(["LOCK", "STATE", "OWNER", "MODE", "TOKEN", "FOR"]);
    for lock in locks {
        let name = lock.name.as_str();
        for holder in lock
            .holders
            .iter()
            .filter(|holder| holder.session == info.id)
        {
            table.row([
                name.into(),
                "held".into(),
                holder.owner.as_str().into(),
                mode_in_words(holder.mode).into(),
                holder.token.0.into(),
                show_age(holder.since).into(),
            ]);
        }
        for waiter in lock
            .waiters
            .iter()
            .filter(|waiter| waiter.session == info.id)
        {
            table.row([
                name.into(),
                format!("waits, place {}", waiter.position).into(),
                waiter.owner.as_str().into(),
                mode_in_words(waiter.mode).into(),
                "-".into(),
                show_age(waiter.since).into(),
            ]);
        }
    }
    if locks.is_empty() {
        text += "holds nothing and waits for nothing\n";
    } else {
        text += "\n";
        text += &table.render(colour);
    }
    if *more_locks {
        text += "and more\n";
    }
    text
}

/// Ends a session.
pub(crate) async fn close(
    client: &Client,
    id: SessionId,
    release: Release,
    output: &Output,
) -> Result<(), Failure> {
    let lease = client.close_session(id, release).await?;
    match output.format() {
        Format::Json => output.json(&Closed {
            session: id.to_string(),
            closed: true,
            lease_ms: u64::try_from(lease.as_millis()).unwrap_or(u64::MAX),
        }),
        Format::Table if !lease.is_zero() => output.write(&format!(
            "session {id} is closed; its locks are released when its lease ends, in at most {}\n",
            show(lease)
        )),
        Format::Table => output.write(&format!(
            "session {id} is closed, and its locks are released\n"
        )),
    }
}
