//! Reads the files that people name: settings, rights, tokens, passwords, certificates and keys.
//!
//! Invariants: reading stops at a limit, also for a pipe or a device. How an editor saved a file makes no difference; see
//! [`lockstep_model::text`]. Errors leave it to the caller to name the file, as those of `std::fs` do.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use lockstep_model::text;

/// The largest file, in MiB: the hashes of 200,000 tokens, or a list of 200,000 revoked certificates.
pub const MAX_MIB: u32 = 16;

/// The bytes of a file.
///
/// # Errors
/// If it cannot be read, or is larger than `max_mib`.
pub fn read_bytes(path: &Path, max_mib: u32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // The length of a pipe or a device is not known, so one byte more is asked for.
    let mut file = File::open(path)?.take((u64::from(max_mib) << 20) + 1);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let words = format!(
            "it is larger than the limit of {max_mib} MiB: check that it is the right file, or shorten it"
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, words));
    }
    Ok(bytes)
}

/// The text of a file.
///
/// # Errors
/// If it cannot be read, is larger than [`MAX_MIB`], or is no text.
pub fn read(path: &Path) -> io::Result<String> {
    text::decode(&read_bytes(path, MAX_MIB)?).map_err(io::Error::other)
}

/// The text of a PEM file, as its parsers need it.
///
/// # Errors
/// As [`read`].
pub fn read_pem(path: &Path) -> io::Result<String> {
    text::decode_pem(&read_bytes(path, MAX_MIB)?).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_file_is_read_and_no_larger_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        assert_eq!(read_bytes(file.path(), 1).unwrap().len(), 1 << 20);
        file.as_file().set_len((1 << 20) + 1).unwrap();
        let refusal = read_bytes(file.path(), 1).unwrap_err();
        assert!(refusal.to_string().contains("limit of 1 MiB"), "{refusal}");
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        for read in [read, read_pem] {
            let refusal = read(Path::new("/dev/zero")).unwrap_err();
            assert_eq!(refusal.kind(), io::ErrorKind::FileTooLarge);
        }
    }
}
