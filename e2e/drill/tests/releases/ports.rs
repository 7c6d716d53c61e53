//! What a release has stored through its Redis and SQS ports, in topics and in evicting namespaces, can be used on.

use anyhow::{Context as _, ensure};
use lockstep_harness::{cluster::Cluster, sqs::Sqs};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// A topic filters as before, and a full namespace evicts to stay within its limit.
const NATIVE: &str = r#"set -x
    echo 'sale 3' | lockstepctl topic publish $name --key customer-17
    echo 'sale 4' | lockstepctl topic publish $name --key customer-17 --header abroad=yes
    test "$(lockstepctl queue consume $name-all --count 4 --wait 20s | xargs)" = 'sale 1 sale 2 sale 3 sale 4'
    test "$(lockstepctl queue consume $name-abroad --count 2 --wait 20s | xargs)" = 'sale 2 sale 4'
    for n in 1 2 3; do lockstepctl cache put $name-lru new-$n "$(seq -s , 100 349)"; done
    until lockstepctl cache ns describe $name-lru -o json | jq -e '.bytes <= 8000'; do sleep 0.1; done"#;

/// The replies to an inline command and to `QUIT`, in RESP.
pub(crate) async fn redis(cluster: &Cluster, command: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(cluster.addresses(0)?.redis).await?;
    let request = format!("{command}\r\nQUIT\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut replies = String::new();
    stream.read_to_string(&mut replies).await?;
    Ok(replies)
}

/// The response to an action of SQS.
pub(crate) async fn sqs(cluster: &Cluster, action: &str, request: &Value) -> anyhow::Result<Value> {
    let mut client = Sqs::new(cluster.addresses(0)?.sqs);
    client.call(action, request).await
}

/// Uses what `.ci/record-data` has stored under this name.
pub(crate) async fn check_goes_on(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let script = format!("name={name}\n{NATIVE}");
    cluster.script(&script, cluster.dir()).await?;
    let counted = redis(cluster, &format!("HINCRBY {name}:user visits 1")).await?;
    ensure!(counted == ":43\r\n+OK\r\n", "{counted:?}");
    let in_order = ["job 1", "job 2", "job 3"];
    let bodies = drain(cluster, &format!("{name}.fifo")).await?;
    ensure!(bodies == in_order, "{bodies:?}");
    let mut bodies = drain(cluster, &format!("{name}-sqs")).await?;
    bodies.sort();
    ensure!(bodies == in_order, "{bodies:?}");
    Ok(())
}

/// Receives and deletes three messages, checks their attributes, and returns their bodies.
async fn drain(cluster: &Cluster, queue: &str) -> anyhow::Result<Vec<String>> {
    let receive =
        json!({"QueueUrl": queue, "WaitTimeSeconds": 20, "MessageAttributeNames": ["All"]});
    let mut bodies = Vec::new();
    for _ in 0..3 {
        let received = sqs(cluster, "ReceiveMessage", &receive).await?;
        let message = &received["Messages"][0];
        let body = message["Body"].as_str().context("a message")?;
        let attributes = json!({
            "count": {"DataType": "Number", "StringValue": body.strip_prefix("job ")},
            "picture": {"DataType": "Binary", "BinaryValue": "AP8="},
        });
        ensure!(message["MessageAttributes"] == attributes, "{message}");
        let delete = json!({"QueueUrl": queue, "ReceiptHandle": message["ReceiptHandle"]});
        sqs(cluster, "DeleteMessage", &delete).await?;
        bodies.push(body.to_owned());
    }
    Ok(bodies)
}
