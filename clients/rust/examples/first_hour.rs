//! The Rust of `docs/start/first-hour.md`: a lock, a queue and the cache.
//!
//! Invariant: a test runs this program, and any Rust that the manual marks `run` is a part of it.

#![expect(clippy::print_stdout, reason = "it shows what happens")]

use std::{env, error::Error, time::Duration};

use lockstep_client::{Client, ClientConfig, NamespaceSettings, QueueSettings, SessionOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoints = env::var("LOCKSTEP_ENDPOINTS").unwrap_or_else(|_| "127.0.0.1:7400".into());
    let mut config = ClientConfig::new(endpoints.split(','));
    let path = |name: &str| env::var_os(name).filter(|path| !path.is_empty());
    config.authority = path("LOCKSTEP_CA").map(Into::into);
    config.token_file = path("LOCKSTEP_TOKEN_FILE").map(Into::into);
    let client = Client::connect(config).await?;
    locks(&client).await?;
    queue(&client).await?;
    cache(&client).await
}

async fn locks(client: &Client) -> Result<(), Box<dyn Error>> {
    let session = client.open_session(SessionOptions::default()).await?;
    let first = session.lock("invoices/7").acquire().await?;
    let token = first.token();
    assert!(session.lock("invoices/7").try_().acquire().await.is_err());
    first.release().await?;

    let second = session.lock("invoices/7").acquire().await?;
    println!("token {token}, then {}", second.token());
    assert!(!client.validate("invoices/7", token).await?);
    session.close().await?; // releases all that it holds
    Ok(())
}

async fn queue(client: &Client) -> Result<(), Box<dyn Error>> {
    let queues = client.queues();
    queues.declare("letters", &QueueSettings::default()).await?;
    queues.producer("letters").publish("hello").await?;

    let mut consumer = queues.consumer("letters", 1);
    consumer.next().await?.nack(Duration::ZERO).await?; // this try failed
    let again = consumer.next().await?;
    println!("{:?}, try {}", again.message.data, again.attempts + 1);
    again.ack().await?;
    consumer.close().await;
    Ok(())
}

async fn cache(client: &Client) -> Result<(), Box<dyn Error>> {
    let settings = NamespaceSettings::default();
    client.namespaces().declare("themes", &settings).await?;
    let themes = client.cache("themes");
    themes.put("ada", "light").await?;

    let seen = themes.get("ada").await?.ok_or("no value")?;
    println!("{:?} in version {}", seen.value, seen.version);
    let first = themes.put("ada", "dark").if_version(seen.version).await?;
    let second = themes.put("ada", "blue").if_version(seen.version).await?;
    assert!(first.is_written() && !second.is_written());
    Ok(())
}
