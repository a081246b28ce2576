//! Reads and writes single elements of DER, for the few structures that no library covers.

pub(crate) const INTEGER: u8 = 2;
pub(crate) const BIT_STRING: u8 = 3;
pub(crate) const OCTET_STRING: u8 = 4;
pub(crate) const OBJECT_ID: u8 = 6;
pub(crate) const SEQUENCE: u8 = 0x30;

/// Splits off the first element. Returns its content and the rest, or `None` if it has another tag or is cut off.
pub(crate) fn split(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&[found, size], rest) = bytes.split_first_chunk()?;
    let (size, rest) = match size.checked_sub(0x80) {
        None => (usize::from(size), rest),
        Some(count @ 1..=4) => {
            let (digits, rest) = rest.split_at_checked(usize::from(count))?;
            (digits.iter().fold(0, |size, digit| (size << 8) | usize::from(*digit)), rest)
        }
        Some(_) => return None,
    };
    if found == tag { rest.split_at_checked(size) } else { None }
}

/// Encodes an element with the given parts as its content.
pub(crate) fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let size = content.len().to_be_bytes();
    let digits = &size[size.iter().take_while(|digit| **digit == 0).count()..];
    let mut bytes = vec![tag];
    match digits {
        [] => bytes.push(0),
        [size] if *size < 0x80 => bytes.push(*size),
        // At most eight digits.
        _ => {
            bytes.push(0x80 + digits.len().to_be_bytes()[size_of::<usize>() - 1]);
            bytes.extend(digits);
        }
    }
    bytes.extend(content);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_of_any_size_are_found_again() {
        for size in [0, 1, 127, 128, 255, 256, 70_000] {
            let content = vec![7; size];
            let bytes = [element(OCTET_STRING, &[&content[..size / 3], &content[size / 3..]]), vec![1, 2]].concat();
            assert_eq!(split(&bytes, OCTET_STRING), Some((&content[..], &[1, 2][..])));
            assert_eq!(split(&bytes, INTEGER), None);
            assert_eq!(split(&bytes[..size + 1], OCTET_STRING), None);
        }
    }
}
