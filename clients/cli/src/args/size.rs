//! Sizes as people write them.
//!
//! Invariant: every option that takes bytes reads them with [`parse`].

/// The units and their powers of two.
const UNITS: [(&str, u32); 4] = [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40)];

/// Reads bytes, or a size such as `256Mi` or `2GiB`.
pub(crate) fn parse<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let short = text.strip_suffix('B').unwrap_or(text);
    let mut units = UNITS.iter();
    let with_unit = units.find_map(|(unit, shift)| Some((short.strip_suffix(*unit)?, *shift)));
    let (number, shift) = with_unit.unwrap_or((short, 0));
    let number: u64 = number.parse().map_err(|_| {
        format!("{text:?} is not a size: write a whole number, such as 4096, 64Ki, 256Mi or 2Gi")
    })?;
    let bytes = number.checked_mul(1 << shift);
    let bytes = bytes.and_then(|bytes| T::try_from(bytes).ok());
    bytes.ok_or_else(|| format!("{text} is too large"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_exactly() {
        let read = ["1048576", "256Mi", "2GiB"].map(parse::<u64>);
        assert_eq!(read, [Ok(1 << 20), Ok(256 << 20), Ok(2 << 30)]);
        for text in ["", "Mi", "1.5Gi", "1G", "1MB", "-1Mi", "99999999999Ti"] {
            assert!(parse::<u64>(text).is_err(), "{text:?}");
        }
        assert_eq!(parse::<u32>("4Gi"), Err("4Gi is too large".to_owned()));
    }
}
