//! The console of real nodes: it tells what clients did, to those who may know, and without a majority what is wrong.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// The cluster's health is told without asking a majority; a node that is gone costs less than a second.
const HEALTH_LIMIT: Duration = Duration::from_secs(5);
const GET_STATUS: &str = "lockstep.cluster.v1.ClusterService/GetStatus";

/// What the first node's console answers to a call: a status and JSON. `head`: lines for the head, each ended.
async fn ask(
    cluster: &Cluster,
    call: &str,
    head: &str,
    message: &Value,
) -> anyhow::Result<(u16, Value)> {
    let mut stream = TcpStream::connect(cluster.addresses(0)?.http).await?;
    let message = message.to_string();
    let length = message.len();
    let request =
        format!("POST /api/{call} HTTP/1.0\r\n{head}Content-Length: {length}\r\n\r\n{message}");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").context("no HTTP")?;
    ensure!(head.contains("nosniff"), "{head}");
    let status = head.split(' ').nth(1).context("no status")?.parse()?;
    Ok((status, serde_json::from_str(body).context(body.to_owned())?))
}

const JSON: &str = "Host: localhost\r\nContent-Type: application/json\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn the_console_tells_what_there_is_and_what_is_wrong() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("console"), LIMIT, async |cluster| {
        let page = cluster.http(0, "/").await?;
        ensure!(page.body.contains("console/app.js"), "{page:?}");
        let script = cluster.http(0, "/console/app.js").await?;
        ensure!(script.status == 200, "{script:?}");

        let file = cluster.dir().join("message");
        fs::write(&file, "hello")?;
        let file = file.display().to_string();
        cluster.lockstepctl(&["queue", "create", "mails"]).await?;
        cluster.lockstepctl(&["queue", "create", "audit"]).await?;
        let publish = ["queue", "publish", "mails", "--file", &file];
        cluster.lockstepctl(&publish).await?;
        let wanted = json!({"order": "ready", "rows": 1});
        until("the fullest queue comes first", LIMIT, || async {
            let table = ask(cluster, "queues", JSON, &wanted).await;
            let (_, table) = table.map_err(|error| error.to_string())?;
            let first = &table["rows"][0];
            let is_there = first["name"] == "mails" && first["ready"] == 1 && table["found"] == 2;
            is_there.then_some(()).ok_or_else(|| table.to_string())
        })
        .await?;

        // Other sites get nothing, and nobody here can change anything.
        let none = json!({});
        let stranger = "Host: rebound.example.com\r\nContent-Type: application/json\r\n";
        let form = "Host: localhost\r\nContent-Type: text/plain\r\n";
        for (head, call, reason) in [
            (stranger, GET_STATUS, "OTHER_HOST"),
            (form, GET_STATUS, "INVALID_ARGUMENT"),
            (
                JSON,
                "lockstep.queue.v1.QueueService/Purge",
                "CALLERS_UNKNOWN",
            ),
            (JSON, "lockstep.auth.v1.AuthService/AddToken", "NOT_OFFERED"),
        ] {
            let (status, refused) = ask(cluster, call, head, &none).await?;
            ensure!(status >= 400 && refused["reason"] == reason, "{refused}");
        }

        cluster.kill(1).await?;
        cluster.kill(2).await?;
        let status = ask(cluster, GET_STATUS, JSON, &none);
        let (_, status) = timeout(HEALTH_LIMIT, status).await??;
        let nodes = status["nodes"].as_array().context("no nodes")?;
        let away = nodes.iter().filter(|node| node["reachable"] == false);
        ensure!(away.count() == 2, "{status}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_does_what_its_caller_may() -> anyhow::Result<()> {
    let auth = tempfile::tempdir()?;
    fs::write(
        auth.path().join("rights"),
        "ops * admin *\norders queue use orders/*\n",
    )?;
    let mut options = ClusterOptions::new("console-rights");
    let path = auth.path().display().to_string();
    options.env.insert("LOCKSTEP_AUTH_DIR".to_owned(), path);
    with_cluster(options, LIMIT, async |cluster| {
        let none = json!({});
        let (status, refused) = ask(cluster, GET_STATUS, JSON, &none).await?;
        ensure!(status == 401, "{refused}");

        let tokens = auth.path().join("tokens").display().to_string();
        let mut heads = Vec::new();
        let file = auth.path().join("ops.token");
        for name in ["orders", "ops"] {
            let arguments = ["token", "new", name, "--add-to", &tokens];
            let token = cluster.lockstepctl(&arguments).await?;
            fs::write(&file, &token)?;
            heads.push(format!("{JSON}Authorization: Bearer {}\r\n", token.trim()));
        }
        let [orders, ops] = &heads[..] else {
            anyhow::bail!("two tokens");
        };
        until("the node knows the new tokens", LIMIT, || async {
            match ask(cluster, GET_STATUS, ops, &none).await {
                Ok((200, _)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await?;
        let file = file.display().to_string();
        let create = ["--token-file", &file, "queue", "create", "orders/1"];
        // Each node reads the tokens in its own time.
        until("the queue is created", LIMIT, || async {
            let created = cluster.lockstepctl(&create).await;
            created.map_err(|error| error.to_string())
        })
        .await?;

        let (status, refused) = ask(cluster, GET_STATUS, orders, &none).await?;
        ensure!(status == 403, "{refused}");
        let message = json!({"queue": "orders/1", "messages": [{"data": "aGVsbG8="}]});
        let publish = "lockstep.queue.v1.QueueService/Publish";
        let (_, published) = ask(cluster, publish, orders, &message).await?;
        ensure!(published["results"][0]["stored"].is_object(), "{published}");
        let queue = json!({"queue": "orders/1"});
        let purge = "lockstep.queue.v1.QueueService/Purge";
        let (status, refused) = ask(cluster, purge, orders, &queue).await?;
        ensure!(status == 403, "{refused}");
        let (_, purged) = ask(cluster, purge, ops, &queue).await?;
        ensure!(purged["messages"] == "1", "{purged}");
        Ok(())
    })
    .await
}
