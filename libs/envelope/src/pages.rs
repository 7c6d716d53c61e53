//! A large value sealed page by page, so that a part of it can be read and authenticated without the rest.
//!
//! ```text
//! key id (8 bytes) | salt (24) | page size u32 | length u32 | for each page: AES-256-GCM ciphertext | tag (16)
//! ```
//!
//! Invariant: a page opens only at its position in its own value. The value has a key of its own, a page's nonce is
//! its number, and every page authenticates the context, the page size and the length.

use std::{num::NonZeroU32, ops::Range};

use ring::{
    aead::{Aad, LessSafeKey, Nonce},
    rand::{SystemRandom, generate},
};

use crate::{ID_BYTES, KeyId, Keyring, OpenError, SALT_BYTES, SealError, TAG_BYTES};

/// What precedes the first page.
pub const PAGES_HEAD_BYTES: usize = ID_BYTES + SALT_BYTES + 8;
/// Keeps these keys apart from those of values that are sealed whole.
const PURPOSE: &[u8] = b"lockstep pages 1";

/// Opens the pages of one value.
pub struct Pages {
    key: LessSafeKey,
    authenticated: Vec<u8>,
    page: usize,
    length: usize,
}

impl Keyring {
    /// Appends the sealed value to `out`, in pages of `page` bytes. It must not be empty.
    ///
    /// # Errors
    /// If the system gives no random numbers, or the value is empty or has more than 4 GiB.
    pub fn seal_pages(
        &self,
        context: &[u8],
        value: &[u8],
        page: NonZeroU32,
        out: &mut Vec<u8>,
    ) -> Result<(), SealError> {
        let random = generate::<[u8; 32]>(&SystemRandom::new()).map_err(|_| SealError)?;
        let random = random.expose();
        let salt = random.first_chunk::<SALT_BYTES>().ok_or(SealError)?;
        let length = u32::try_from(value.len()).map_err(|_| SealError)?;
        let (page, length) = (page.get().to_be_bytes(), length.to_be_bytes());
        let head = [self.id().0.as_slice(), salt, &page, &length].concat();
        let pages = self.pages(context, &head).map_err(|_| SealError)?;
        out.reserve_exact(pages.sealed_range(&(0..value.len())).end);
        out.extend_from_slice(&head);
        for (number, plain) in value.chunks(pages.page).enumerate() {
            let start = out.len();
            out.extend_from_slice(plain);
            let tag = pages.key.seal_in_place_separate_tag(
                nonce(number),
                Aad::from(&pages.authenticated),
                out.split_at_mut(start).1,
            );
            out.extend_from_slice(tag.map_err(|_| SealError)?.as_ref());
        }
        Ok(())
    }

    /// The whole of a value that was sealed in pages.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_pages(&self, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
        let pages = self.pages(context, sealed)?;
        let rest = sealed.get(PAGES_HEAD_BYTES..).ok_or(OpenError::Forged)?;
        pages.open(0..pages.length, rest.to_vec())
    }

    /// What opens parts of a value, from its first [`PAGES_HEAD_BYTES`]. A changed head shows when a page is opened.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn pages(&self, context: &[u8], head: &[u8]) -> Result<Pages, OpenError> {
        let (id, rest) = head.split_first_chunk().ok_or(OpenError::Forged)?;
        let (salt, rest) = rest.split_first_chunk().ok_or(OpenError::Forged)?;
        let (page, rest) = rest.split_first_chunk::<4>().ok_or(OpenError::Forged)?;
        let length = rest.first_chunk::<4>().ok_or(OpenError::Forged)?;
        let size = |bytes: &[u8; 4]| {
            let size = NonZeroU32::new(u32::from_be_bytes(*bytes));
            size.map(|size| size.get() as usize)
                .ok_or(OpenError::Forged)
        };
        let key = self.key(KeyId(*id))?;
        Ok(Pages {
            key: key.expand(PURPOSE, salt).ok_or(OpenError::Forged)?,
            authenticated: [context, page, length].concat(),
            page: size(page)?,
            length: size(length)?,
        })
    }
}

impl Pages {
    /// Where in the sealed value the pages are that hold a range of the plain one.
    #[must_use]
    pub fn sealed_range(&self, plain: &Range<usize>) -> Range<usize> {
        let (first, after) = (plain.start / self.page, plain.end.div_ceil(self.page));
        let end = (after * self.page).min(self.length) + after * TAG_BYTES;
        PAGES_HEAD_BYTES + first * (self.page + TAG_BYTES)..PAGES_HEAD_BYTES + end
    }

    /// A range of the plain value, from the bytes at its [`Self::sealed_range`].
    ///
    /// # Errors
    /// If they are not what was sealed there.
    pub fn open(&self, plain: Range<usize>, mut sealed: Vec<u8>) -> Result<Vec<u8>, OpenError> {
        if plain.end > self.length || sealed.len() != self.sealed_range(&plain).len() {
            return Err(OpenError::Forged);
        }
        let first = plain.start / self.page;
        let mut value = Vec::with_capacity(sealed.len());
        for (number, page) in (first..).zip(sealed.chunks_mut(self.page + TAG_BYTES)) {
            let authenticated = Aad::from(&self.authenticated);
            let opened = self.key.open_in_place(nonce(number), authenticated, page);
            value.extend_from_slice(opened.map_err(|_| OpenError::Forged)?);
        }
        value.drain(..(plain.start % self.page).min(value.len()));
        value.truncate(plain.len());
        Ok(value)
    }
}

fn nonce(page: usize) -> Nonce {
    let [a, b, c, d, e, f, g, h] = (page as u64).to_be_bytes();
    Nonce::assume_unique_for_key([0, 0, 0, 0, a, b, c, d, e, f, g, h])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_range_opens_alone_and_nothing_changed_cut_or_swapped_does() {
        let (keys, value) = (Keyring::generate(), Vec::from_iter(0..50_u8));
        let mut sealed = Vec::new();
        let page = NonZeroU32::new(16).unwrap();
        keys.seal_pages(b"here", &value, page, &mut sealed).unwrap();
        assert_eq!(keys.open_pages(b"here", &sealed), Ok(value.clone()));
        assert!(keys.open_pages(b"there", &sealed).is_err());

        let pages = keys.pages(b"here", &sealed).unwrap();
        for start in 0..value.len() {
            for end in start..=value.len() {
                let part = sealed[pages.sealed_range(&(start..end))].to_vec();
                assert_eq!(pages.open(start..end, part).unwrap(), value[start..end]);
            }
        }
        let second = sealed[pages.sealed_range(&(16..32))].to_vec();
        assert_eq!(pages.open(0..16, second), Err(OpenError::Forged));
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(keys.open_pages(b"here", &flipped).is_err(), "bit {bit}");
            assert!(keys.open_pages(b"here", &sealed[..bit / 8]).is_err());
        }
    }
}
