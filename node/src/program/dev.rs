//! `lockstep-node dev`: one throwaway node, for learning and for applications' tests.
//!
//! Invariants: it listens on loopback only, and reads no setting of a real node, so it never opens another's data or joins
//! a cluster. Its ports are bound before they are named.

use std::{
    io::{self, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    thread,
    time::Duration,
};

use anyhow::Context as _;
use serde::Serialize;
use tokio::{net::TcpStream, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{ask_ready, create_private_files, run_on_runtime, scratch::Scratch};
use crate::process::{
    config::{self, DevSockets},
    signals,
};

/// How often the node is asked whether it is ready: every test run waits for that.
const POLL: Duration = Duration::from_millis(5);
/// Asks the system for a port that is free.
const ANY_PORT: u16 = 0;

/// The command's arguments.
#[derive(clap::Args)]
pub(super) struct Dev {
    /// For tests: choose free ports, print them as one line of JSON, and stop when standard input is closed.
    #[arg(long)]
    fixture: bool,
}

/// Where clients reach the node.
#[derive(Serialize)]
struct Addresses {
    client: SocketAddr,
    http: SocketAddr,
    redis: SocketAddr,
    sqs: SocketAddr,
}

impl Dev {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        create_private_files();
        let sockets = DevSockets {
            client: self.bind("clients", 7400)?,
            // Nobody needs to know this one.
            peer: self.bind("peers", ANY_PORT)?,
            http: self.bind("HTTP", 7402)?,
            redis: self.bind("Redis clients", 6379)?,
            sqs: self.bind("SQS clients", 9324)?,
        };
        let addresses = Addresses {
            client: sockets.client.local_addr()?,
            http: sockets.http.local_addr()?,
            redis: sockets.redis.local_addr()?,
            sqs: sockets.sqs.local_addr()?,
        };
        let scratch = Scratch::create().context("cannot create a temporary directory")?;
        let config = config::for_dev(scratch.path(), sockets)?;
        run_on_runtime(config, async |config| {
            let stop = CancellationToken::new();
            signals::stop_on_signals(&stop)?;
            if self.fixture {
                stop_at_end_of_input(stop.clone())?;
            }
            let mut serving = crate::server::run(config, stop.clone());
            tokio::select! {
                ended = &mut serving => return ended,
                () = until_ready(addresses.http) => {}
            }
            let announced = self.announce(&addresses).inspect_err(|_| stop.cancel());
            serving.await?;
            announced.context("cannot print the addresses")
        })
    }

    fn bind(&self, what: &str, usual: u16) -> anyhow::Result<TcpListener> {
        let port = if self.fixture { ANY_PORT } else { usual };
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        TcpListener::bind(address).map_err(|error| {
            let remedy = if error.kind() == io::ErrorKind::AddrInUse && port != ANY_PORT {
                ": stop the program that uses this port, or add --fixture, which chooses free ports"
            } else {
                ""
            };
            anyhow::anyhow!("cannot listen on {address} for {what}: {error}{remedy}")
        })
    }

    fn announce(&self, addresses: &Addresses) -> io::Result<()> {
        let Addresses {
            client,
            http,
            redis,
            sqs,
        } = addresses;
        let text = if self.fixture {
            serde_json::to_string(addresses)?
        } else {
            format!(
                "Lockstep is ready, without TLS or users. Ctrl-C stops it, and deletes its data.\n\n  \
                 clients           {client}\n  \
                 console, gateway  http://{http}/\n  \
                 Redis             redis://{redis}\n  \
                 SQS               http://{sqs}"
            )
        };
        writeln!(io::stdout(), "{text}")
    }
}

/// The system closes the pipe however the test's process ends.
fn stop_at_end_of_input(stop: CancellationToken) -> io::Result<()> {
    // Not one of the runtime's threads: a read cannot be cancelled, and the runtime would wait for it.
    thread::Builder::new().spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        stop.cancel();
    })?;
    Ok(())
}

async fn until_ready(http: SocketAddr) {
    loop {
        if let Ok(stream) = TcpStream::connect(http).await
            && let Ok(answer) = ask_ready(stream).await
            && answer.split_whitespace().nth(1) == Some("200")
        {
            return;
        }
        sleep(POLL).await;
    }
}
