//! `user`, `role` and `whoami`.
//!
//! Invariant: tokens are shown by their ids alone.

use std::{
    fmt::Display,
    time::{SystemTime, UNIX_EPOCH},
};

use lockstep_client::{Client, Rule, User};
use serde_json::{Value, json};

use crate::{
    args::{Format, RoleAction, UserAction},
    exit::Failure,
    output::Output,
    table::Table,
};

/// Does what was asked for with users.
pub(crate) async fn user(
    client: &Client,
    action: UserAction,
    output: &Output,
) -> Result<(), Failure> {
    let accounts = client.accounts();
    match action {
        UserAction::Add { name, roles, rules } => {
            let rules = show_warnings(rules, output);
            let users = accounts.users().await?;
            accounts.put_user(&name, &roles, &rules).await?;
            if let Some(before) = users.iter().find(|user| user.name == name) {
                let mut gone = lost("role", &before.roles, &roles);
                gone.extend(lost("rule", &before.rules, &rules));
                tell_lost("user", &name, &gone, output);
            }
            output.changed(&json!({"name": name, "roles": roles, "rules": texts(&rules)}))
        }
        UserAction::Rm { name, force } => {
            find_user(client, &name).await?;
            if force {
                accounts.force_delete_user(&name).await?;
            } else {
                accounts.delete_user(&name).await?;
            }
            output.changed(&json!({"name": name, "removed": true}))
        }
        UserAction::Ls => {
            let users = accounts.users().await?;
            let rows: Vec<_> = users.iter().map(user_row).collect();
            show(&json!({"users": rows}), &[user_table(&users)], output)
        }
        UserAction::Show { name } => {
            let user = find_user(client, &name).await?;
            let mut tokens = Table::new(["TOKEN", "EXPIRES"]);
            for (id, expires) in &user.tokens {
                let expires = match expires.map(|at| at.duration_since(SystemTime::now())) {
                    None => "never".to_owned(),
                    Some(Ok(left)) => format!("in {:.1} h", left.as_secs_f64() / 3_600.0),
                    Some(Err(_)) => "expired".to_owned(),
                };
                tokens.row([id.as_str().into(), expires.into()]);
            }
            show(&user_row(&user), &[user_table(&[user]), tokens], output)
        }
    }
}

/// Does what was asked for with roles.
pub(crate) async fn role(
    client: &Client,
    action: RoleAction,
    output: &Output,
) -> Result<(), Failure> {
    let accounts = client.accounts();
    match action {
        RoleAction::Add { name, rules } => {
            let rules = show_warnings(rules, output);
            let roles = accounts.roles().await?;
            accounts.put_role(&name, &rules).await?;
            if let Some((_, before)) = roles.iter().find(|(role, _)| *role == name) {
                tell_lost("role", &name, &lost("rule", before, &rules), output);
            }
            output.changed(&json!({"name": name, "rules": texts(&rules)}))
        }
        RoleAction::Rm { name } => {
            // A mistyped name must not look like a deletion.
            if !accounts
                .roles()
                .await?
                .iter()
                .any(|(role, _)| *role == name)
            {
                return Err(Failure::Other(format!(
                    "there is no role {name}: see `role ls`"
                )));
            }
            accounts.delete_role(&name).await?;
            output.changed(&json!({"name": name, "removed": true}))
        }
        RoleAction::Ls => {
            let (mut rows, mut table) = (Vec::new(), Table::new(["ROLE", "RULES"]));
            for (name, rules) in accounts.roles().await? {
                rows.push(json!({"name": name, "rules": texts(&rules)}));
                table.row([name.into(), texts(&rules).join(", ").into()]);
            }
            show(&json!({"roles": rows}), &[table], output)
        }
    }
}

/// Shows the warnings about misleading rules, and returns the rules.
fn show_warnings(parsed: Vec<(Rule, Option<String>)>, output: &Output) -> Vec<Rule> {
    let (rules, warnings): (Vec<_>, Vec<_>) = parsed.into_iter().unzip();
    for warning in warnings.into_iter().flatten() {
        output.hint(format_args!("warning: {warning}"));
    }
    rules
}

/// What was there before and is not any more, in words.
fn lost<T: PartialEq + Display>(kind: &str, before: &[T], after: &[T]) -> Vec<String> {
    let gone = before.iter().filter(|one| !after.contains(one));
    gone.map(|one| format!("{kind} '{one}'")).collect()
}

/// `add` replaces, which whoever meant to add one more rule does not expect.
fn tell_lost(kind: &str, name: &str, lost: &[String], output: &Output) {
    if !lost.is_empty() {
        output.hint(format_args!(
            "{kind} {name} existed, and has lost {}: `{kind} add` replaces, so name all that it is to keep",
            lost.join(", ")
        ));
    }
}

/// Shows who a node takes this program for.
pub(crate) async fn who_am_i(client: &Client, output: &Output) -> Result<(), Failure> {
    let caller = client.accounts().who_am_i().await?;
    let rules = texts(&caller.rules);
    let row = json!({"name": caller.name, "proof": caller.proof, "rules": rules});
    let mut table = Table::new(["NAME", "PROOF", "RULES"]);
    match caller.name {
        Some(name) => table.row([name.into(), caller.proof.into(), rules.join(", ").into()]),
        None => output.hint("NOT SECURE: this node does not ask who calls, and allows everything"),
    }
    show(&row, &[table], output)
}

pub(super) async fn find_user(client: &Client, name: &str) -> Result<User, Failure> {
    let users = client.accounts().users().await?;
    users
        .into_iter()
        .find(|user| user.name == name)
        .ok_or_else(|| Failure::Other(format!("there is no user {name}: see `user ls`")))
}

fn user_row(user: &User) -> Value {
    let millis =
        |at: SystemTime| u64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok();
    let tokens = user
        .tokens
        .iter()
        .map(|(id, expires)| json!({"id": id, "expires_at_ms": expires.and_then(millis)}));
    json!({
        "name": user.name,
        "roles": user.roles,
        "rules": texts(&user.rules),
        "tokens": tokens.collect::<Vec<_>>(),
        "manager": user.manager,
    })
}

fn user_table(users: &[User]) -> Table {
    let mut table = Table::new(["USER", "ROLES", "RULES", "TOKENS", "MANAGED BY"]);
    for user in users {
        table.row([
            user.name.as_str().into(),
            user.roles.join(", ").into(),
            texts(&user.rules).join(", ").into(),
            user.tokens.len().to_string().into(),
            user.manager.as_deref().unwrap_or_default().into(),
        ]);
    }
    table
}

fn texts(rules: &[Rule]) -> Vec<String> {
    rules.iter().map(Rule::to_string).collect()
}

fn show(row: &Value, tables: &[Table], output: &Output) -> Result<(), Failure> {
    match output.format() {
        Format::Json => output.json(row),
        Format::Table => {
            let tables = tables.iter().map(|table| table.render(output.has_colour()));
            output.write(&tables.collect::<Vec<_>>().join("\n"))
        }
    }
}
