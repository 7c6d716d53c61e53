//! An encrypted backup: the plain one, cut into sealed frames.
//!
//! Layout: [`MAGIC`], a random id of 16 bytes, then frames, each as its length (u32, little-endian) and its envelope.
//!
//! Invariant: a frame opens only at its place in its file. That none is missing at the end shows in the backup's own end,
//! which is sealed like all else.

use std::io::{self, Read, Write};

use lockstep_envelope::Keyring;

/// How every encrypted backup begins.
pub(super) const MAGIC: [u8; 16] = *b"LOCKSTEP-SEALED\x01";
/// Most plain bytes in a frame.
const FRAME_BYTES: usize = 1 << 20;

/// Encrypts what is written, or decrypts what is read. Without keys it passes bytes on as they are.
pub(crate) struct Sealed<T> {
    inner: T,
    keys: Option<Keyring>,
    id: [u8; 16],
    frames: u64,
    /// What is left of the frame that was read last.
    rest: io::Cursor<Vec<u8>>,
}

impl<T> Sealed<T> {
    pub(crate) fn new(inner: T, keys: Option<&Keyring>) -> Self {
        Self {
            inner,
            keys: keys.cloned(),
            id: rand::random(),
            frames: 0,
            rest: io::Cursor::default(),
        }
    }

    fn context(&self) -> Vec<u8> {
        [MAGIC.as_slice(), &self.id, &self.frames.to_le_bytes()].concat()
    }
}

impl<W: Write> Write for Sealed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (Some(keys), Some(bytes)) = (&self.keys, bytes.chunks(FRAME_BYTES).next()) else {
            return self.inner.write(bytes);
        };
        if self.frames == 0 {
            self.inner.write_all(&[MAGIC, self.id].concat())?;
        }
        let mut frame = Vec::new();
        keys.seal(&self.context(), bytes, &mut frame)
            .map_err(io::Error::other)?;
        self.inner.write_all(
            &u32::try_from(frame.len())
                .map_err(io::Error::other)?
                .to_le_bytes(),
        )?;
        self.inner.write_all(&frame)?;
        self.frames += 1;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<R: io::BufRead> Read for Sealed<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(keys) = &self.keys else {
            return self.inner.read(into);
        };
        let read = self.rest.read(into)?;
        if read > 0 || into.is_empty() || self.inner.fill_buf()?.is_empty() {
            return Ok(read);
        }
        if self.frames == 0 {
            let mut magic = [0; 16];
            self.inner.read_exact(&mut magic)?;
            if magic != MAGIC {
                return Err(io::Error::other(
                    "it is not an encrypted backup: leave out --encryption-key-file",
                ));
            }
            self.inner.read_exact(&mut self.id)?;
        }
        let mut length = [0; 4];
        self.inner.read_exact(&mut length)?;
        // One that claims to be longer fails authentication.
        let mut frame = vec![0; (u32::from_le_bytes(length) as usize).min(2 * FRAME_BYTES)];
        self.inner.read_exact(&mut frame)?;
        let (plain, _) = keys
            .open(&self.context(), &frame)
            .map_err(io::Error::other)?;
        self.rest = io::Cursor::new(plain);
        self.frames += 1;
        self.rest.read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_open_only_in_their_order() {
        let (keys, mut file) = (Keyring::generate(), Vec::new());
        let mut sealed = Sealed::new(&mut file, Some(&keys));
        sealed.write_all(b"one").unwrap();
        sealed.write_all(b"two").unwrap();
        let read = |file: &[u8]| io::read_to_string(Sealed::new(file, Some(&keys)));
        assert_eq!(read(&file).unwrap(), "onetwo");
        let frames = &mut file[32..];
        frames.rotate_left(frames.len() / 2);
        assert!(read(&file).is_err());
    }
}
