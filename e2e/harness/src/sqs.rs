//! A small client for Amazon SQS's JSON protocol, on one HTTP/1.1 connection in plain text.
//!
//! Invariant: it never retries, so that its caller knows what was sent. Like the AWS SDKs, it keeps its connection
//! after an error response, and closes it if a call breaks off or is cancelled.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

/// See the module.
pub struct Sqs {
    address: SocketAddr,
    connection: Option<BufReader<TcpStream>>,
}

/// An entry of a batch, for any of the three batch actions.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Entry {
    /// Unique in its batch.
    pub id: String,
    /// To send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_body: Option<String>,
    /// To send to a FIFO queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_group_id: Option<String>,
    /// To send to a FIFO queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_deduplication_id: Option<String>,
    /// To delete, or to change the visibility.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receipt_handle: Option<String>,
    /// To change the visibility, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visibility_timeout: Option<u32>,
}

/// A message that was received.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Message {
    /// Its body.
    pub body: String,
    /// What deletes it.
    pub receipt_handle: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Batch<'a> {
    queue_url: &'a str,
    entries: &'a [Entry],
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    messages: Vec<Message>,
    successful: Vec<Success>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Success {
    id: String,
}

impl Sqs {
    /// A client of this address. It connects when it is used.
    #[must_use]
    pub const fn new(address: SocketAddr) -> Self {
        Self {
            address,
            connection: None,
        }
    }

    /// Creates a queue. Its name does as its URL.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn create(&mut self, name: &str, attributes: &[(&str, &str)]) -> anyhow::Result<()> {
        let attributes: std::collections::BTreeMap<_, _> = attributes.iter().copied().collect();
        let request = json!({"QueueName": name, "Attributes": attributes});
        self.call::<Response>("CreateQueue", &request)
            .await
            .map(drop)
    }

    /// Calls a batch action, and returns the ids of the entries that succeeded.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn batch(
        &mut self,
        action: &str,
        queue_url: &str,
        entries: &[Entry],
    ) -> anyhow::Result<Vec<String>> {
        let response: Response = self.call(action, &Batch { queue_url, entries }).await?;
        Ok(response.successful.into_iter().map(|one| one.id).collect())
    }

    /// Receives at most so many messages.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn receive(
        &mut self,
        queue: &str,
        most: u32,
        wait_seconds: u32,
    ) -> anyhow::Result<Vec<Message>> {
        let request = json!({"QueueUrl": queue, "MaxNumberOfMessages": most, "WaitTimeSeconds": wait_seconds});
        let response: Response = self.call("ReceiveMessage", &request).await?;
        Ok(response.messages)
    }

    /// Calls an action.
    ///
    /// # Errors
    /// If the connection fails, or the response is an error.
    pub async fn call<T: DeserializeOwned>(
        &mut self,
        action: &str,
        request: &(impl Serialize + Sync),
    ) -> anyhow::Result<T> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let stream = TcpStream::connect(self.address).await?;
                stream.set_nodelay(true)?;
                BufReader::new(stream)
            }
        };
        let body = serde_json::to_string(request)?;
        let request = format!(
            "POST / HTTP/1.1\r\nHost: {}\r\nContent-Type: application/x-amz-json-1.0\r\n\
             X-Amz-Target: AmazonSQS.{action}\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        connection.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(
                connection.read_line(&mut head).await? > 0,
                "the node has closed the connection"
            );
        }
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.context("a response without a length")?.parse()?];
        connection.read_exact(&mut body).await?;
        if !head.contains("\r\nconnection: close\r\n") {
            self.connection = Some(connection);
        }
        ensure!(
            head.starts_with("HTTP/1.1 200"),
            "{action}: {}",
            String::from_utf8_lossy(&body)
        );
        Ok(serde_json::from_slice(&body)?)
    }
}
