//! Reads an input from its start.
//!
//! Invariant: no read goes past the end of the input, and no length is believed that the input
//! could not hold.

use std::sync::Arc;

use super::{
    DecodeError,
    interner::Interner,
    source::{Source, WINDOW_BYTES, Window},
};

/// What is left of an input. No read reaches past its end.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    /// Empty if there is a window, so that reading from memory pays nothing for windows.
    rest: &'a [u8],
    window: Option<Box<Window>>,
    interner: Option<Arc<Interner>>,
}

impl<'a> Reader<'a> {
    /// Reads from the head of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            window: None,
            interner: None,
        }
    }

    /// Reads the first `length` bytes of a source, a few at a time.
    #[must_use]
    pub fn of_source(source: Arc<dyn Source>, length: usize) -> Self {
        Self::of_window(Window::new(source, 0, length))
    }

    fn of_window(window: Window) -> Self {
        Self {
            rest: &[],
            window: Some(Box::new(window)),
            interner: None,
        }
    }

    /// From here on, equal names and values share their memory, also in the inputs that are split off.
    pub(crate) fn interning(mut self) -> Self {
        self.interner = Some(Arc::default());
        self
    }

    /// This text, or an equal one that an interning input has given before.
    pub(crate) fn intern_text(&self, text: Arc<str>) -> Arc<str> {
        match &self.interner {
            Some(interner) => interner.text(text),
            None => text,
        }
    }

    /// The same for bytes.
    pub(crate) fn intern_bytes(&self, bytes: Arc<[u8]>) -> Arc<[u8]> {
        match &self.interner {
            Some(interner) => interner.bytes(bytes),
            None => bytes,
        }
    }

    /// How many bytes are left.
    #[must_use]
    pub fn remaining(&self) -> usize {
        match &self.window {
            Some(window) => window.remaining(),
            None => self.rest.len(),
        }
    }

    /// The next `count` bytes.
    ///
    /// # Errors
    /// If fewer are left.
    #[inline]
    pub fn take(&mut self, count: usize) -> Result<&[u8], DecodeError> {
        let Some((head, rest)) = self.rest.split_at_checked(count) else {
            return self.take_from_window(count);
        };
        self.rest = rest;
        Ok(head)
    }

    #[cold]
    fn take_from_window(&mut self, count: usize) -> Result<&[u8], DecodeError> {
        let missing = count.saturating_sub(self.rest.len());
        let window = self.window.as_mut();
        window
            .ok_or(DecodeError::Truncated { missing })?
            .take(count)
    }

    /// The next `count` bytes as an input of their own.
    pub(crate) fn split(&mut self, count: usize) -> Result<Self, DecodeError> {
        let mut head = if let Some(window) = &mut self.window {
            Self::of_window(window.split(count)?)
        } else {
            let missing = count.saturating_sub(self.rest.len());
            let split = self.rest.split_at_checked(count);
            let (head, rest) = split.ok_or(DecodeError::Truncated { missing })?;
            self.rest = rest;
            Self::new(head)
        };
        head.interner.clone_from(&self.interner);
        Ok(head)
    }

    /// Shows all that is left, piece by piece.
    pub(crate) fn for_each_piece(mut self, mut see: impl FnMut(&[u8])) -> Result<(), DecodeError> {
        while self.remaining() > 0 {
            see(self.take(self.remaining().min(WINDOW_BYTES))?);
        }
        Ok(())
    }

    /// The next `N` bytes, as an array.
    ///
    /// # Errors
    /// If fewer are left.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let head = self.take(N)?.first_chunk().copied();
        head.ok_or(DecodeError::Truncated { missing: N })
    }

    /// The next byte.
    ///
    /// # Errors
    /// If none is left.
    #[inline]
    pub fn byte(&mut self) -> Result<u8, DecodeError> {
        let Some((head, rest)) = self.rest.split_first() else {
            return self.array().map(|[byte]| byte);
        };
        self.rest = rest;
        Ok(*head)
    }

    /// The next varint.
    ///
    /// # Errors
    /// If the input ends, the number is over 64 bits, or it is not in its shortest form.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        if let [byte @ 0..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(u64::from(*byte));
        }
        self.varint_bytewise()
    }

    fn varint_bytewise(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if (bits << shift) >> shift != bits || (byte == 0 && shift > 0) {
                return Err(DecodeError::BadInteger);
            }
            value |= bits << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::BadInteger)
    }

    /// The number of elements that follow, each of at least one byte: never more than bytes are left.
    ///
    /// # Errors
    /// If the input ends first, or could not hold so many.
    pub fn count(&mut self) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.varint()?).map_err(|_| DecodeError::BadInteger)?;
        match count.checked_sub(self.remaining()) {
            None | Some(0) => Ok(count),
            Some(missing) => Err(DecodeError::Truncated { missing }),
        }
    }

    /// The next text: a varint length and UTF-8. Only the input bounds its length, not the field.
    ///
    /// # Errors
    /// If the input ends first, or the bytes are not UTF-8.
    pub fn text(&mut self) -> Result<&str, DecodeError> {
        let length = self.count()?;
        std::str::from_utf8(self.take(length)?).map_err(|_| DecodeError::NotUtf8)
    }

    /// The end of the input.
    ///
    /// # Errors
    /// If it is not reached.
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.remaining() {
            0 => Ok(()),
            count => Err(DecodeError::TrailingBytes { count }),
        }
    }
}
