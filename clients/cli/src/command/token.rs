//! `token`: makes and revokes the tokens by which the nodes know a client.
//!
//! Invariant: the nodes get only its hash. The token has 256 random bits, and is written once, to standard output.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::SystemTime,
};

use lockstep_client::{Client, Token};
use lockstep_envelope::AccessKeyId;
use lockstep_model::text;
use lockstep_text_io::file::{MAX_MIB, read_bytes};

use super::accounts::find_user;
use crate::{
    args::{Format, TokenAction},
    exit::Failure,
    output::Output,
    text_file,
};

/// The file is the nodes' alone.
const OWNER_ONLY: u32 = 0o600;

/// Changes the tokens that the cluster keeps.
pub(crate) async fn act(
    client: &Client,
    action: TokenAction,
    output: &Output,
) -> Result<(), Failure> {
    match action {
        TokenAction::New { user, ttl, .. } => {
            let token = Token::generate(&user);
            client
                .accounts()
                .add_token(
                    &token,
                    ttl.and_then(|ttl| SystemTime::now().checked_add(ttl)),
                )
                .await?;
            print(&token, output)
        }
        // It needs no cluster, and was done before.
        TokenAction::AccessKey => Ok(()),
        TokenAction::Revoke { user, id } => {
            // A mistyped id must not look like a revocation.
            if !find_user(client, &user)
                .await?
                .tokens
                .iter()
                .any(|(known, _)| *known == id)
            {
                return Err(Failure::Other(format!(
                    "{user} has no token with this id: see `user show {user}`"
                )));
            }
            client.accounts().revoke_token(&user, &id).await?;
            output.changed(&serde_json::json!({"user": user, "id": id, "revoked": true}))
        }
    }
}

pub(crate) fn print(token: &Token, output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Json => output.json(&serde_json::json!({
            "id": token.hash().id(),
            "token": token.secret(),
            "access_key_id": AccessKeyId::of(token.secret()).to_string(),
        })),
        Format::Table => output.write(&format!("{}\n", token.secret())),
    }
}

/// Prints the access key id of the token in a file.
pub(crate) fn print_access_key(file: Option<&Path>, output: &Output) -> Result<(), Failure> {
    let file = file.ok_or_else(|| {
        Failure::Usage("name the token's file with --token-file or LOCKSTEP_TOKEN_FILE".to_owned())
    })?;
    let text = text_file::read(file)
        .map_err(|error| Failure::Other(format!("{} cannot be read: {error}", file.display())))?;
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Failure::Other(format!(
            "{} must hold a token and nothing else, as `token new` prints it",
            file.display()
        )));
    }
    let key = AccessKeyId::of(token).to_string();
    match output.format() {
        Format::Json => output.json(&serde_json::json!({"access_key_id": key})),
        Format::Table => output.write(&format!("{key}\n")),
    }
}

/// Makes one for a client, and adds its hash to a file.
pub(crate) fn add_to_file(name: &str, file: &Path) -> Result<Token, Failure> {
    if name.is_empty() || name.starts_with('#') || name.contains(char::is_whitespace) {
        return Err(Failure::Usage(format!(
            "{name:?} cannot stand in the rights: a client's name is one word"
        )));
    }
    let token = Token::generate(name);
    let hash = hex::encode(token.hash().0);
    let added = || {
        // A last line that was written by hand may lack its end.
        let before = match read_bytes(file, MAX_MIB) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            before => before?,
        };
        let lines = text::decode(&before).map_err(io::Error::other)?;
        let is_ended = lines.is_empty() || lines.ends_with('\n');
        let end = if is_ended { "" } else { "\n" };
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(OWNER_ONLY)
            .open(file)?;
        file.write_all(&text::encode_like(
            &before,
            &format!("{end}{name} {hash}\n"),
        ))?;
        file.sync_all()
    };
    added().map_err(|error| {
        Failure::Other(format!("{} cannot be written: {error}", file.display()))
    })?;
    Ok(token)
}
