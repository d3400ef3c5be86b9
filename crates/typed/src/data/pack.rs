//! Finds the parts of MessagePack without knowing its type. Each function returns `None` for
//! damaged bytes.

/// The key and the value of an entry of a map, each as MessagePack.
pub(crate) type Entry<'a> = (&'a [u8], &'a [u8]);

pub(crate) const NULL: &[u8] = &[0xc0];

/// What the first bytes of a value say. Arrays and maps have the count of their parts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Head<'a> {
    Null,
    Integer(i128),
    Float(f64),
    Text(&'a [u8]),
    Bytes(&'a [u8]),
    Array(usize),
    Map(usize),
    Other,
}

/// The head of the first value, and the bytes after that head.
#[inline(always)]
pub(crate) fn head(bytes: &[u8]) -> Option<(Head<'_>, &[u8])> {
    let (&marker, rest) = bytes.split_first()?;
    let number = |width: usize| {
        let (digits, rest) = rest.split_at_checked(width)?;
        Some((digits.iter().fold(0, |sum, digit| sum << 8 | u64::from(*digit)), rest))
    };
    let sized = |width| {
        let (length, rest) = number(width)?;
        rest.split_at_checked(length as usize)
    };
    match marker {
        0x00..=0x7f | 0xe0..=0xff => Some((Head::Integer(marker.cast_signed().into()), rest)),
        0x80..=0x8f => Some((Head::Map(usize::from(marker & 0xf)), rest)),
        0x90..=0x9f => Some((Head::Array(usize::from(marker & 0xf)), rest)),
        0xa0..=0xbf => {
            rest.split_at_checked(usize::from(marker & 0x1f)).map(|it| (Head::Text(it.0), it.1))
        }
        0xc0 => Some((Head::Null, rest)),
        0xc1 => None,
        0xc2 | 0xc3 => Some((Head::Other, rest)),
        0xc4..=0xc6 => sized(1 << (marker - 0xc4)).map(|it| (Head::Bytes(it.0), it.1)),
        // An extension has a byte for its type besides its length.
        0xc7..=0xc9 => Some((Head::Other, sized(1 << (marker - 0xc7))?.1.get(1..)?)),
        0xca => number(4).map(|it| (Head::Float(f32::from_bits(it.0 as u32).into()), it.1)),
        0xcb => number(8).map(|it| (Head::Float(f64::from_bits(it.0)), it.1)),
        0xcc..=0xcf => number(1 << (marker - 0xcc)).map(|it| (Head::Integer(it.0.into()), it.1)),
        0xd0..=0xd3 => {
            let width = 1 << (marker - 0xd0);
            let ((bits, rest), unused) = (number(width)?, 64 - 8 * width);
            Some((Head::Integer(((bits << unused).cast_signed() >> unused).into()), rest))
        }
        0xd4..=0xd8 => Some((Head::Other, rest.get(1 + (1 << (marker - 0xd4))..)?)),
        0xd9..=0xdb => sized(1 << (marker - 0xd9)).map(|it| (Head::Text(it.0), it.1)),
        0xdc | 0xdd => number(2 << (marker - 0xdc)).map(|it| (Head::Array(it.0 as usize), it.1)),
        0xde | 0xdf => number(2 << (marker - 0xde)).map(|it| (Head::Map(it.0 as usize), it.1)),
    }
}

/// Takes the first value off `bytes`.
pub(crate) fn take<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (mut rest, mut missing) = (*bytes, 1_usize);
    while missing > 0 {
        let (head, after) = head(rest)?;
        let parts = match head {
            Head::Array(count) => count,
            Head::Map(count) => count.checked_mul(2)?,
            _ => 0,
        };
        (rest, missing) = (after, (missing - 1).checked_add(parts)?);
    }
    bytes.split_off(..bytes.len() - rest.len())
}

/// Whether the first value is whole, has no extension, and has at most `LEVELS` containers in each
/// other.
pub(crate) fn is_shallow<const LEVELS: usize>(mut bytes: &[u8]) -> bool {
    let (mut outer, mut depth, mut missing) = ([0; LEVELS], 0, 1_usize);
    while missing > 0 || depth > 0 {
        if missing == 0 {
            (missing, depth) = (outer[depth - 1], depth - 1);
            continue;
        }
        let Some((head, rest)) = head(bytes) else { return false };
        missing -= 1;
        match head {
            Head::Array(_) | Head::Map(_) if depth == LEVELS => return false,
            Head::Array(count) | Head::Map(count) => {
                (outer[depth], depth) = (missing, depth + 1);
                missing = count.saturating_mul(1 + usize::from(matches!(head, Head::Map(_))));
            }
            Head::Other if !matches!(bytes[0], 0xc2 | 0xc3) => return false,
            _ => {}
        }
        bytes = rest;
    }
    true
}

/// Whether any float is NaN or infinite.
pub(crate) fn has_non_finite(bytes: &[u8]) -> bool {
    let mut heads = std::iter::successors(head(bytes), |(_, rest)| head(rest));
    heads.any(|it| matches!(it.0, Head::Float(number) if !number.is_finite()))
}

/// The items of an array.
pub(crate) fn items(bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let (Head::Array(count), mut rest) = head(bytes)? else { return None };
    (0..count).map(|_| take(&mut rest)).collect()
}

/// The entries of a map.
pub(crate) fn entries(bytes: &[u8]) -> Option<Vec<Entry<'_>>> {
    let (Head::Map(count), mut rest) = head(bytes)? else { return None };
    (0..count).map(|_| take(&mut rest).zip(take(&mut rest))).collect()
}

/// The map of these entries, with the shortest head, as the encoder writes it.
pub(crate) fn map_of(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut bytes = match entries.len() {
        count @ ..=0xf => vec![0x80 | count as u8],
        count @ ..=0xffff => [&[0xde][..], &(count as u16).to_be_bytes()].concat(),
        count => [&[0xdf][..], &(count as u32).to_be_bytes()].concat(),
    };
    bytes.extend(entries.iter().flat_map(|(key, value)| key.iter().chain(*value)));
    bytes
}

/// The content of a string.
pub(crate) fn text(bytes: &[u8]) -> Option<&str> {
    let (Head::Text(text), _) = head(bytes)? else { return None };
    str::from_utf8(text).ok()
}

/// Whether a value is null, or has the length 0.
pub(crate) fn is_blank(bytes: &[u8]) -> bool {
    use Head::{Array, Bytes, Map, Null, Text};
    matches!(head(bytes), Some((Null | Text([]) | Bytes([]) | Array(0) | Map(0), _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_width_of_integers_has_its_value() {
        for number in (0..63).flat_map(|shift| [1_i64 << shift, -1 << shift]) {
            let bytes = rmp_serde::to_vec(&number).unwrap();
            assert_eq!(head(&bytes), Some((Head::Integer(number.into()), &[][..])));
        }
    }

    #[test]
    fn values_of_each_length_are_found_and_truncated_ones_are_not() {
        for length in [0, 15, 16, 31, 32, 255, 256, 70_000] {
            let map: std::collections::BTreeMap<_, _> = (0..length).map(|it| (it, 0.5)).collect();
            let (text, list) = ("x".repeat(length), vec![true; length]);
            let value = (&map, &text, serde_bytes::Bytes::new(text.as_bytes()), list, 0.5_f32);
            let bytes = rmp_serde::to_vec(&value).unwrap();

            let parts = items(&bytes).unwrap();

            assert_eq!(parts.concat(), bytes[1..]);
            assert_eq!(map_of(&entries(parts[0]).unwrap()), parts[0]);
            assert_eq!(take(&mut &bytes[..bytes.len() - 1]), None);
        }
    }
}
