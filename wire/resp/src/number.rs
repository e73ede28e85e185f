//! The syntax of numbers in requests.

/// A 64-bit integer in its canonical form: no plus sign, leading zeros, spaces or `-0`.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text {
        b"0" => return Some(0),
        [b'-', digits @ ..] => (-1, digits),
        digits => (1, digits),
    };
    if !matches!(digits.first(), Some(b'1'..=b'9')) {
        return None;
    }
    digits.iter().try_fold(0i64, |number, digit| {
        number.checked_mul(10)?.checked_add(sign * i64::from(char::from(*digit).to_digit(10)?))
    })
}

/// A floating-point number that is not NaN, and neither overflows nor underflows to 0.
pub(crate) fn float(text: &[u8]) -> Option<f64> {
    let (number, is_in_range) = any_float(text)?;
    is_in_range.then_some(number)
}

/// The bound of a range of scores, which may also be out of range, start with spaces, or be empty for 0.
pub(crate) fn lenient_float(text: &[u8]) -> Option<f64> {
    if text.is_empty() { Some(0.0) } else { any_float(text.trim_ascii_start()).map(|(number, _)| number) }
}

/// A number as C's `strtod` reads it, and whether it is in range.
fn any_float(text: &[u8]) -> Option<(f64, bool)> {
    let text = std::str::from_utf8(text).ok()?;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (number, mantissa) = match unsigned.strip_prefix("0x").or(unsigned.strip_prefix("0X")) {
        Some(digits) => {
            let (mantissa, exponent) = digits.split_once(['p', 'P']).unwrap_or((digits, "0"));
            let magnitude = hexadecimal(mantissa, exponent.parse().ok()?)?;
            (if text.starts_with('-') { -magnitude } else { magnitude }, mantissa)
        }
        None => (text.parse().ok()?, unsigned.split(['e', 'E']).next()?),
    };
    let overflows = number.is_infinite() && !unsigned.starts_with(['i', 'I']);
    let underflows = number == 0.0 && mantissa.contains(|digit| !matches!(digit, '0' | '.'));
    (!number.is_nan()).then_some((number, !overflows && !underflows))
}

fn hexadecimal(mantissa: &str, exponent: i16) -> Option<f64> {
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut digits = whole.chars().chain(fraction.chars());
    let bits = digits
        .try_fold(0u128, |bits, digit| Some(bits.checked_mul(16)? + u128::from(digit.to_digit(16)?)))?;
    let exponent = (i32::from(exponent) - 4 * i32::from(i16::try_from(fraction.len()).ok()?)).min(2046);
    // In two steps, since the power alone may be out of range.
    Some(bits as f64 * 2f64.powi(exponent / 2) * 2f64.powi(exponent - exponent / 2))
}

/// A scan's cursor, as C's `strtoul` reads it: a negative number wraps around, and the empty text is 0.
pub(crate) fn cursor(text: &[u8]) -> Option<u64> {
    match std::str::from_utf8(text).ok()? {
        "" => Some(0),
        text => match text.strip_prefix('-') {
            Some(digits) if !digits.starts_with('+') => digits.parse().ok().map(u64::wrapping_neg),
            _ => text.parse().ok(),
        },
    }
}
