//! Turns a number into the bytes of a decimal, without passing it through a float.

/// The conversion takes quadratic time. The decoder shows no longer numbers either.
const DIGITS_MAX: i64 = 308;

/// The fewest bytes that hold a JSON number times ten to the power of `scale`, big-endian and in two's complement.
/// The error describes the problem.
pub(super) fn unscaled(
    number: &str,
    precision: Option<i64>,
    scale: i64,
) -> Result<Vec<u8>, String> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let exponent: i64 = exponent
        .parse()
        .map_err(|_| "the exponent is out of range")?;
    let magnitude = mantissa.trim_start_matches('-');

    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let written = format!("{whole}{fraction}");
    let digits = written.trim_matches('0');
    if digits.is_empty() {
        return Ok(vec![0]);
    }

    let written_zeros = written.len() - written.trim_end_matches('0').len();
    let zeros =
        i128::from(exponent) + i128::from(scale) + written_zeros as i128 - fraction.len() as i128;
    if zeros < 0 {
        return Err(format!(
            "expected a number with at most {scale} decimal places"
        ));
    }

    let digits_max = precision
        .filter(|it| (1..DIGITS_MAX).contains(it))
        .unwrap_or(DIGITS_MAX);
    if digits.len() as i128 + zeros > i128::from(digits_max) {
        return Err(format!(
            "expected a number with at most {digits_max} digits, of which {scale} are decimal places"
        ));
    }

    let all_digits = digits
        .bytes()
        .map(|digit| digit - b'0')
        .chain((0..zeros).map(|_| 0));
    Ok(twos_complement(all_digits, mantissa.starts_with('-')))
}

fn twos_complement(digits: impl Iterator<Item = u8>, is_negative: bool) -> Vec<u8> {
    // The least significant byte comes first. A further byte for each digit is always enough.
    let mut bytes = vec![0_u8];
    for digit in digits {
        let mut carry = if is_negative {
            -i32::from(digit)
        } else {
            i32::from(digit)
        };
        bytes.push(sign_extension(&bytes[bytes.len() - 1..]));

        for byte in &mut bytes {
            carry += i32::from(*byte) * 10;
            *byte = carry as u8;
            carry >>= 8;
        }
    }

    bytes.reverse();

    let needless_count = bytes
        .windows(2)
        .take_while(|pair| pair[0] == sign_extension(&pair[1..]))
        .count();
    bytes.split_off(needless_count)
}

/// The byte that can precede a big-endian number without changing it.
pub(super) fn sign_extension(bytes: &[u8]) -> u8 {
    if bytes.first().is_some_and(|byte| *byte >= 0x80) {
        0xff
    } else {
        0
    }
}
