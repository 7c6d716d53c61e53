//! The format of a backup file.
//!
//! Layout, numbers little-endian: [`MAGIC`] and the format's number; records, each as its
//! length (u32, never 0), the CRC-32 (IEEE 802.3) of its bytes (u32), and the bytes, compressed by zlib
//! (RFC 1950): [`PART`] and a part of the backup, or [`CONTENT`] and a piece of what the cluster holds
//! beside its locks; then 0 (u32), the number of records (u64), and the CRC-32 of everything before (u32).
//! Format 1 has only parts, and no byte that says so. Only format 2 has such pieces: in format 3 the parts hold the
//! contents. Format 4 adds quotas and streams to those. Format 5 adds the makers of subscriptions, and is the only one
//! that is written.
//!
//! Invariant: the last record is handed out only if the checksum of the whole file matches. A damaged byte
//! is detected wherever it is.

pub(crate) mod replay;
pub(crate) mod sealed;

use std::{
    fmt,
    io::{self, Read, Write},
};

use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};
use lockstep_client::{BackupError, BackupOrder, BackupPart};

use self::replay::Content;

/// How every backup begins.
const MAGIC: [u8; 15] = *b"LOCKSTEP-BACKUP";
/// The format that is written. All from 1 to this one are read.
const FORMAT: u8 = 5;
/// How a record begins.
const PART: u8 = 0;
const CONTENT: u8 = 1;
/// Largest record, compressed or not: a page of keys, of which the last has the largest value.
const MAX_RECORD_BYTES: u32 = 20 << 20;

/// Copies a backup. Of anything else it copies only the start, by which a [`Reader`] refuses it: the rest may be endless.
pub(crate) fn copy_if_backup(mut input: impl Read, output: &mut impl Write) -> io::Result<()> {
    let (mut start, length) = (Vec::new(), sealed::MAGIC.len() as u64);
    input.by_ref().take(length).read_to_end(&mut start)?;
    output.write_all(&start)?;
    if start.starts_with(&MAGIC) || start == sealed::MAGIC {
        io::copy(&mut input, output)?;
    }
    Ok(())
}

/// What a file is made of.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    /// In this order.
    Part(BackupPart),
    /// After all parts.
    Content(Content),
}

/// Why a file is no backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    /// It cannot be read.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// It does not begin like one.
    #[error("this is not a Lockstep backup")]
    NoBackup,
    /// Its format is unknown.
    #[error("the backup has format {0}, which this lockstepctl does not know: use a newer one")]
    NewerFormat(u8),
    /// It needs a key.
    #[error("the backup is encrypted: give --encryption-key-file")]
    Encrypted,
    /// It ends too early.
    #[error("the backup is cut off: copy it again, or use another")]
    Truncated,
    /// It is not what was written.
    #[error("the backup is damaged: {0}; use another copy")]
    Damaged(String),
}

impl From<BackupError> for FileError {
    fn from(error: BackupError) -> Self {
        Self::Damaged(error.to_string())
    }
}

/// Counts and checksums what goes through.
#[derive(Debug)]
struct Summed<T> {
    inner: T,
    crc: crc32fast::Hasher,
    bytes: u64,
}

impl<T> Summed<T> {
    fn new(inner: T) -> Self {
        Self {
            inner,
            crc: crc32fast::Hasher::new(),
            bytes: 0,
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.crc.update(bytes);
        self.bytes += bytes.len() as u64;
    }
}

/// Writes a backup.
#[derive(Debug)]
pub(crate) struct Writer<W> {
    out: Summed<W>,
    records: u64,
}

impl<W: Write> Writer<W> {
    /// Begins a backup.
    pub(crate) fn new(out: W) -> io::Result<Self> {
        let mut writer = Self {
            out: Summed::new(out),
            records: 0,
        };
        writer.put(&MAGIC)?;
        writer.put(&[FORMAT])?;
        Ok(writer)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.inner.write_all(bytes)?;
        self.out.add(bytes);
        Ok(())
    }

    /// Adds a part.
    pub(crate) fn part(&mut self, part: &BackupPart) -> io::Result<()> {
        self.record(PART, &part.encode())
    }

    fn record(&mut self, kind: u8, bytes: &[u8]) -> io::Result<()> {
        let mut compressed = ZlibEncoder::new(Vec::new(), Compression::default());
        compressed.write_all(&[kind])?;
        compressed.write_all(bytes)?;
        let record = compressed.finish()?;
        let length = u32::try_from(record.len())
            .ok()
            .filter(|length| *length <= MAX_RECORD_BYTES)
            .ok_or_else(|| io::Error::other("a part is too large"))?;
        self.put(&length.to_le_bytes())?;
        self.put(&crc32fast::hash(&record).to_le_bytes())?;
        self.put(&record)?;
        self.records += 1;
        Ok(())
    }

    /// Ends it; how many bytes were written, and where.
    pub(crate) fn finish(mut self) -> io::Result<(u64, W)> {
        self.put(&0_u32.to_le_bytes())?;
        self.put(&self.records.to_le_bytes())?;
        let crc = self.out.crc.clone().finalize();
        self.put(&crc.to_le_bytes())?;
        self.out.inner.flush()?;
        Ok((self.out.bytes, self.out.inner))
    }
}

/// Reads a backup.
pub(crate) struct Reader<R> {
    input: Summed<R>,
    records: u64,
    order: BackupOrder,
    format: u8,
    /// Read, but not handed out yet.
    ahead: Option<Record>,
}

impl<R> fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader")
            .field("records", &self.records)
            .finish_non_exhaustive()
    }
}

impl<R: Read> Reader<R> {
    /// Begins.
    pub(crate) fn new(input: R) -> Result<Self, FileError> {
        let mut reader = Self {
            input: Summed::new(input),
            records: 0,
            order: BackupOrder::default(),
            format: 0,
            ahead: None,
        };
        reader.format = match reader.magic()? {
            sealed::MAGIC => return Err(FileError::Encrypted),
            [name @ .., format @ 1..=FORMAT] if name == MAGIC => format,
            [name @ .., format] if name == MAGIC => return Err(FileError::NewerFormat(format)),
            _ => return Err(FileError::NoBackup),
        };
        reader.ahead = reader.record()?;
        Ok(reader)
    }

    /// A file that is too short for one is a truncated backup only if it begins like one.
    fn magic(&mut self) -> Result<[u8; 16], FileError> {
        let mut start = Vec::new();
        let mut input = self.input.inner.by_ref().take(MAGIC.len() as u64 + 1);
        input.read_to_end(&mut start).map_err(unreadable)?;
        self.input.add(&start);
        start.try_into().map_err(|start: Vec<u8>| {
            let is_begun = MAGIC.starts_with(&start) || sealed::MAGIC.starts_with(&start);
            if is_begun && !start.is_empty() {
                FileError::Truncated
            } else {
                FileError::NoBackup
            }
        })
    }

    /// The version of the file's layout.
    pub(crate) const fn format(&self) -> u8 {
        self.format
    }

    /// The next record; none after the last.
    pub(crate) fn next(&mut self) -> Result<Option<Record>, FileError> {
        match self.ahead.take() {
            None => Ok(None),
            Some(record) => {
                self.ahead = self.record()?;
                Ok(Some(record))
            }
        }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], FileError> {
        let mut bytes = [0; N];
        read_exact(&mut self.input.inner, &mut bytes)?;
        self.input.add(&bytes);
        Ok(bytes)
    }

    /// The next record; none at the end of the file, which is then whole.
    fn record(&mut self) -> Result<Option<Record>, FileError> {
        let damaged = |what: &str| FileError::Damaged(what.to_owned());
        let length = u32::from_le_bytes(self.take()?);
        if length == 0 {
            self.end()?;
            return Ok(None);
        }
        if length > MAX_RECORD_BYTES {
            return Err(damaged("a record is too long"));
        }
        let crc = u32::from_le_bytes(self.take()?);
        let mut record = vec![0; length as usize];
        read_exact(&mut self.input.inner, &mut record)?;
        self.input.add(&record);
        if crc32fast::hash(&record) != crc {
            return Err(damaged("a record's checksum is wrong"));
        }
        let mut bytes = Vec::new();
        ZlibDecoder::new(record.as_slice())
            .take(u64::from(MAX_RECORD_BYTES) + 1)
            .read_to_end(&mut bytes)
            .map_err(|error| FileError::Damaged(error.to_string()))?;
        if bytes.len() > MAX_RECORD_BYTES as usize {
            return Err(damaged("a record is too long"));
        }
        self.records += 1;
        let kind_and_bytes = if self.format == 1 {
            Some((&PART, bytes.as_slice()))
        } else {
            bytes.split_first()
        };
        match kind_and_bytes {
            Some((&PART, bytes)) => {
                let part = BackupPart::decode(bytes)?;
                self.order.take(&part)?;
                Ok(Some(Record::Part(part)))
            }
            Some((&CONTENT, bytes)) => {
                self.order.finish()?;
                Ok(Some(Record::Content(Content::decode(bytes)?)))
            }
            Some(_) | None => Err(damaged("a record is of an unknown kind")),
        }
    }

    fn end(&mut self) -> Result<(), FileError> {
        let damaged = |what: &str| FileError::Damaged(what.to_owned());
        let records = u64::from_le_bytes(self.take()?);
        let expected = self.input.crc.clone().finalize();
        let crc = u32::from_le_bytes(self.take()?);
        if crc != expected || records != self.records {
            return Err(damaged("the checksum of the whole is wrong"));
        }
        self.order.finish()?;
        match self.input.inner.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(damaged("something comes after its end")),
        }
    }
}

fn read_exact(input: &mut impl Read, bytes: &mut [u8]) -> Result<(), FileError> {
    input.read_exact(bytes).map_err(unreadable)
}

fn unreadable(error: io::Error) -> FileError {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        FileError::Truncated
    } else {
        FileError::Io(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Head (one shard), shard (3 bytes), chunk, end; as protobuf.
    fn parts() -> Vec<BackupPart> {
        let crc = crc32fast::hash(b"abc");
        let mut crc_varint = Vec::new();
        let mut left = crc;
        while left >= 0x80 {
            crc_varint.push((left & 0x7f) as u8 | 0x80);
            left >>= 7;
        }
        crc_varint.push(left as u8);
        let mut chunk = vec![0x12, 3, b'a', b'b', b'c', 0x18];
        chunk.extend(&crc_varint);
        let mut chunk_part = vec![0x1a, u8::try_from(chunk.len()).unwrap()];
        chunk_part.extend(chunk);
        let encoded: [&[u8]; 4] = [
            &[0x0a, 2, 0x18, 1],
            &[0x12, 4, 0x08, 1, 0x20, 3],
            &chunk_part,
            &[0x22, 2, 0x08, 1],
        ];
        encoded
            .iter()
            .map(|bytes| BackupPart::decode(bytes).unwrap())
            .collect()
    }

    /// A queue `a`: its tag, and protobuf.
    const QUEUE: [u8; 4] = [1, 0x0a, 1, b'a'];

    fn records() -> Vec<Record> {
        let parts = parts().into_iter().map(Record::Part);
        parts
            .chain([Record::Content(Content::decode(&QUEUE).unwrap())])
            .collect()
    }

    fn file() -> Vec<u8> {
        let mut writer = Writer::new(Vec::new()).unwrap();
        for part in parts() {
            writer.part(&part).unwrap();
        }
        writer.record(CONTENT, &QUEUE).unwrap();
        let (bytes, file) = writer.finish().unwrap();
        assert_eq!(bytes, file.len() as u64);
        file
    }

    fn read(file: &[u8]) -> (Vec<Record>, Result<(), FileError>) {
        let mut found = Vec::new();
        let mut reader = match Reader::new(file) {
            Ok(reader) => reader,
            Err(error) => return (found, Err(error)),
        };
        loop {
            match reader.next() {
                Ok(Some(record)) => found.push(record),
                Ok(None) => return (found, Ok(())),
                Err(error) => return (found, Err(error)),
            }
        }
    }

    #[test]
    fn what_is_written_can_be_read() {
        let (found, end) = read(&file());
        end.unwrap();
        assert_eq!(found, records());
    }

    #[test]
    fn every_damaged_byte_and_every_cut_is_noticed_before_the_last_record() {
        let file = file();
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x10;
            let (found, end) = read(&damaged);
            assert!(end.is_err() && found.len() < records().len(), "byte {at}");
            let (found, end) = read(&file[..at]);
            assert!(end.is_err() && found.len() < records().len(), "cut at {at}");
        }
        let mut longer = file;
        longer.push(0);
        assert!(read(&longer).1.is_err());
    }
}
