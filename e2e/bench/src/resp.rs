//! A client for Redis's protocol that costs little, so that a rate is the server's. Below it are Redis's own servers.
//!
//! Invariant: an error reply fails the measurement.

pub(crate) mod prompter;
pub(crate) mod servers;

use std::{net::SocketAddr, ops::Range, time::Duration};

use anyhow::{bail, ensure};
use futures::future::try_join_all;
use lockstep_harness::credentials;
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
        BufReader,
    },
    time::timeout,
};

/// After this, a measurement counts as stuck.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// Keys that [`fill`] writes with one round trip.
pub(crate) const BATCH: u32 = 500;
/// Connections of [`fill`].
const WRITERS: usize = 4;
/// Digits of a number in a request, as in `redis-benchmark`.
const DIGITS: usize = 12;

/// One or more commands, encoded once, with places for numbers.
pub(crate) struct Request {
    bytes: Vec<u8>,
    /// Where each number ends, and whether it is a new one.
    numbers: Vec<(usize, bool)>,
    commands: usize,
}

impl Request {
    /// Commands have `;` between them, and words a space. `__rand_int__` at the end of a word stands for a new number,
    /// and `__same__` for the last one.
    pub(crate) fn new(text: &str) -> Self {
        let (mut bytes, mut numbers, mut commands) = (String::new(), Vec::new(), 0);
        for command in text.split(';') {
            commands += 1;
            bytes += &format!("*{}\r\n", command.split(' ').count());
            for word in command.split(' ') {
                let new = word.strip_suffix("__rand_int__");
                match new.or_else(|| word.strip_suffix("__same__")) {
                    Some(start) => {
                        bytes += &format!("${}\r\n{start}", start.len() + DIGITS);
                        bytes += &"0".repeat(DIGITS);
                        numbers.push((bytes.len(), new.is_some()));
                    }
                    None => bytes += &format!("${}\r\n{word}", word.len()),
                }
                bytes += "\r\n";
            }
        }
        Self {
            bytes: bytes.into_bytes(),
            numbers,
            commands,
        }
    }

    /// Sets [`BATCH`] strings of so many bytes, named as `key:__rand_int__`.
    pub(crate) fn strings(value_bytes: usize) -> Self {
        let pair = format!(" key:__rand_int__ {}", "v".repeat(value_bytes));
        Self::new(&format!("MSET{}", pair.repeat(BATCH as usize)))
    }

    fn append(&self, out: &mut Vec<u8>, mut draw: impl FnMut() -> u32) {
        let (start, mut number) = (out.len(), 0);
        out.extend_from_slice(&self.bytes);
        for &(end, is_new) in &self.numbers {
            if is_new {
                number = draw();
            }
            let mut rest = number;
            let digits = out.get_mut(start + end - DIGITS..start + end);
            for digit in digits.unwrap_or_default().iter_mut().rev() {
                *digit = b'0' + (rest % 10) as u8;
                rest /= 10;
            }
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(crate) struct Connection {
    stream: BufReader<Box<dyn Stream>>,
    queued: Vec<u8>,
    /// Replies that are due, and items of those that are arrays.
    due: usize,
    /// The last line or value that was read.
    last: Vec<u8>,
}

impl Connection {
    /// With TLS if the harness's current cluster has it.
    pub(crate) async fn open(address: SocketAddr) -> anyhow::Result<Self> {
        let host = address.ip().to_string();
        let stream = Box::pin(credentials::connect(&host, address.port())).await?;
        Ok(Self::over(Box::new(stream)))
    }

    fn over(stream: Box<dyn Stream>) -> Self {
        Self {
            stream: BufReader::new(stream),
            queued: Vec::new(),
            due: 0,
            last: Vec::new(),
        }
    }

    /// The last line or value of the reply.
    pub(crate) async fn call(&mut self, request: &str) -> anyhow::Result<String> {
        self.queue(&Request::new(request), || 0);
        timeout(LIMIT, self.flush()).await??;
        Ok(String::from_utf8_lossy(&self.last).trim_end().to_owned())
    }

    /// Advances a cursor by one `SCAN`, and returns the number of keys.
    pub(crate) async fn scan(
        &mut self,
        cursor: &mut String,
        count: usize,
    ) -> anyhow::Result<usize> {
        self.queue(&Request::new(&format!("SCAN {cursor} COUNT {count}")), || 0);
        self.send().await?;
        let mut lines = <[String; 4]>::default();
        for line in &mut lines {
            timeout(LIMIT, self.stream.read_line(line)).await??;
            ensure!(!line.starts_with('-'), "the server says {line:?}");
        }
        let [_pair, _length, next, keys] = lines;
        next.trim_end().clone_into(cursor);
        let keys = keys.trim_end().trim_start_matches('*').parse()?;
        self.due = keys;
        timeout(LIMIT, self.flush()).await??;
        Ok(keys)
    }

    /// Adds a request to the next pipeline. `draw` gives its numbers.
    pub(crate) fn queue(&mut self, request: &Request, draw: impl FnMut() -> u32) {
        request.append(&mut self.queued, draw);
        self.due += request.commands;
    }

    /// Sends the pipeline, and reads its replies.
    pub(crate) async fn flush(&mut self) -> anyhow::Result<()> {
        self.send().await?;
        while self.due > 0 {
            self.due -= 1;
            self.last.clear();
            self.stream.read_until(b'\n', &mut self.last).await?;
            let line = std::str::from_utf8(&self.last)?.trim_end();
            match line.split_at_checked(1) {
                Some(("+" | ":", _)) => {}
                Some(("*", count)) => self.due += count.parse::<usize>()?,
                // A nil is an error: reading a missing key, or popping an empty list, would be too cheap.
                Some(("$", length)) if length != "-1" => {
                    let length = length.parse::<usize>()? + 2;
                    self.last.resize(length, 0);
                    self.stream.read_exact(&mut self.last).await?;
                }
                Some(_) | None => bail!("the server says {line:?}"),
            }
        }
        Ok(())
    }

    async fn send(&mut self) -> anyhow::Result<()> {
        self.stream.write_all(&self.queued).await?;
        self.queued.clear();
        Ok(self.stream.flush().await?)
    }
}

/// Repeats a request until its new numbers have gone through `keys`, in whole batches.
pub(crate) async fn fill(
    address: SocketAddr,
    request: &Request,
    keys: Range<u32>,
) -> anyhow::Result<()> {
    let writers = (0..WRITERS).map(|writer| {
        let batches = keys.clone().step_by(BATCH as usize);
        async move {
            let mut connection = Connection::open(address).await?;
            for first in batches.skip(writer).step_by(WRITERS) {
                let mut numbers = first..first + BATCH;
                while !numbers.is_empty() {
                    let before = numbers.start;
                    connection.queue(request, || numbers.next().unwrap_or(first));
                    ensure!(numbers.start > before, "the request names no key");
                }
                timeout(LIMIT, connection.flush()).await??;
            }
            anyhow::Ok(())
        }
    });
    try_join_all(writers).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_drawn_or_repeated() {
        let request = Request::new("INCR a:__rand_int__;DEL a:__same__ __rand_int__");
        let (mut out, mut numbers) = (b"x".to_vec(), [7, 4_000_000_000].into_iter());
        request.append(&mut out, || numbers.next().unwrap());
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "x*2\r\n$4\r\nINCR\r\n$14\r\na:000000000007\r\n\
             *3\r\n$3\r\nDEL\r\n$14\r\na:000000000007\r\n$12\r\n004000000000\r\n"
        );
        assert_eq!(request.commands, 2);
    }

    #[tokio::test]
    async fn nested_replies_are_read_whole_and_misses_fail() {
        let (near, mut far) = tokio::io::duplex(1_024);
        let replies = b"+OK\r\n*2\r\n:1\r\n*1\r\n$4\r\na\r\nb\r\n$-1\r\n-ERR no\r\n";
        far.write_all(replies).await.unwrap();
        let mut connection = Connection::over(Box::new(near));
        assert_eq!(connection.call("A;B").await.unwrap(), "a\r\nb");
        for said in ["$-1", "-ERR no"] {
            let error = connection.call("C").await.unwrap_err();
            assert!(error.to_string().contains(said), "{error}");
        }
    }
}
