//! As much of ZooKeeper's client protocol as a lock needs. The records are those of `zookeeper.jute`, each behind its length.
//!
//! Invariant: one request is under way at a time, and no watch is set, so each frame answers the last request.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use bytes::BufMut as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

/// The longest that a server allows by default. Clients are never idle for so long, and therefore send no pings.
const TIMEOUT_MS: i32 = 40_000;
/// Longer than any answer to these requests.
const MAX_FRAME: usize = 4_096;
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const CLOSE: i32 = -11;
const ALL_PERMISSIONS: i32 = 31;
const EPHEMERAL: i32 = 1;
const ANY_VERSION: i32 = -1;

pub(super) struct Session {
    stream: BufReader<TcpStream>,
    /// The number of the last request.
    xid: i32,
}

impl Session {
    pub(super) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream = BufReader::new(stream);
        let mut session = Self { stream, xid: 0 };
        // The protocol's version, the last zxid seen, the timeout, the session's id and password, and "not read-only".
        let mut request: Vec<u8> = Vec::new();
        request.put_i32(0);
        request.put_i64(0);
        request.put_i32(TIMEOUT_MS);
        request.put_i64(0);
        put_buffer(&mut request, &[0; 16]);
        request.put_u8(0);
        let granted = int_at(&session.exchange(&request).await?, 4)?;
        ensure!(granted > 0, "ZooKeeper refuses a session");
        Ok(session)
    }

    pub(super) async fn create_ephemeral(&mut self, path: &str) -> anyhow::Result<()> {
        let mut request = self.header(CREATE);
        put_buffer(&mut request, path.as_bytes());
        put_buffer(&mut request, b"");
        // An access list of one entry.
        request.put_i32(1);
        request.put_i32(ALL_PERMISSIONS);
        put_buffer(&mut request, b"world");
        put_buffer(&mut request, b"anyone");
        request.put_i32(EPHEMERAL);
        self.call(&request).await
    }

    pub(super) async fn delete(&mut self, path: &str) -> anyhow::Result<()> {
        let mut request = self.header(DELETE);
        put_buffer(&mut request, path.as_bytes());
        request.put_i32(ANY_VERSION);
        self.call(&request).await
    }

    pub(super) async fn close(mut self) -> anyhow::Result<()> {
        let request = self.header(CLOSE);
        self.call(&request).await
    }

    fn header(&mut self, operation: i32) -> Vec<u8> {
        self.xid += 1;
        [self.xid.to_be_bytes(), operation.to_be_bytes()].concat()
    }

    async fn call(&mut self, request: &[u8]) -> anyhow::Result<()> {
        let reply = self.exchange(request).await?;
        check(&reply, self.xid)
    }

    async fn exchange(&mut self, request: &[u8]) -> anyhow::Result<Vec<u8>> {
        let mut frame = Vec::with_capacity(4 + request.len());
        put_buffer(&mut frame, request);
        self.stream.write_all(&frame).await?;
        let length = self.stream.read_u32().await? as usize;
        ensure!(length <= MAX_FRAME, "ZooKeeper sends {length} bytes");
        frame.resize(length, 0);
        self.stream.read_exact(&mut frame).await?;
        Ok(frame)
    }
}

fn put_buffer(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.extend_from_slice(bytes);
}

fn int_at(reply: &[u8], at: usize) -> anyhow::Result<i32> {
    let bytes = reply.get(at..at + 4).context("a reply is cut off")?;
    Ok(i32::from_be_bytes(bytes.try_into()?))
}

/// A reply begins with its request's number, a zxid and an error code.
fn check(reply: &[u8], xid: i32) -> anyhow::Result<()> {
    ensure!(int_at(reply, 0)? == xid, "a reply is to another request");
    let code = int_at(reply, 12)?;
    ensure!(code == 0, "ZooKeeper refuses with code {code}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_exists_is_an_error() {
        let deleted = [0, 0, 0, 3, 0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 0];
        let exists = [0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0, 3, 255, 255, 255, 146];
        check(&deleted, 3).unwrap();
        assert!(check(&deleted, 4).is_err() && check(&deleted[..15], 3).is_err());
        let error = check(&exists, 2).unwrap_err().to_string();
        assert_eq!(error, "ZooKeeper refuses with code -110");
    }
}
