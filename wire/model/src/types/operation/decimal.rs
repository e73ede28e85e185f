//! Numbers in text: 64-bit integers, and fixed-point decimals with 17 places.
//!
//! Not binary floating point as in Redis, since concurrent increments must add up to the same sum in any
//! order. Fixed point covers magnitudes below 1.7e21; increments beyond that use 64-bit floating point.
//! Deliberately absent: hexadecimal notation.

use super::Rejection;
use alloc::format;
use alloc::string::ToString;
use bytes::Bytes;

/// The number of decimal places.
pub const PLACES: usize = 17;
/// The number 1, in the units of [`parse`] and [`format()`].
pub const ONE: i128 = 10_i128.pow(PLACES as u32);
/// Longer text is not a number, as in Redis.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;

/// Parses an integer in the form that an increment writes: `007` is more likely an identifier than a counter.
pub fn integer(text: &[u8]) -> Option<i64> {
    let is_canonical = matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let is_short = text.len() <= "-9223372036854775808".len();
    core::str::from_utf8((is_canonical && is_short).then_some(text)?).ok()?.parse().ok()
}

/// Parses a number such as `-1.5`, `.5` or `+3e-2` into units of 10^-17, rounding halves away from zero.
/// `None` for other text, and for a number out of range.
pub fn parse(text: &[u8]) -> Option<i128> {
    let text = as_text(text)?;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i16>().ok()?),
        None => (unsigned, 0),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = whole.bytes().chain(fraction.bytes());
    if whole.len() + fraction.len() == 0 || !digits.clone().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let Some(kept) = (whole.len() + PLACES).checked_add_signed(exponent.into()) else { return Some(0) };
    let mut digits = digits.map(|digit| i128::from(digit - b'0')).chain(core::iter::repeat(0));
    let truncated =
        digits.by_ref().take(kept).try_fold(0_i128, |sum, digit| sum.checked_mul(10)?.checked_add(digit))?;
    let units = truncated.checked_add(i128::from(digits.next() >= Some(5)))?;
    Some(if text.starts_with('-') { -units } else { units })
}

/// Formats units of 10^-17 without exponent or trailing zeros. A whole number has no decimal point.
pub fn format(units: i128) -> Bytes {
    let sign = if units < 0 { "-" } else { "" };
    let whole = (units / ONE).unsigned_abs();
    let fraction = (units % ONE).unsigned_abs();
    if fraction == 0 {
        return format!("{sign}{whole}").into();
    }
    let mut text = format!("{sign}{whole}.{fraction:0PLACES$}");
    text.truncate(text.trim_end_matches('0').len());
    text.into()
}

/// Parses a number of any magnitude, including `inf`.
pub(super) fn float(text: &[u8]) -> Option<f64> {
    as_text(text)?.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// The sum of two numbers, in text.
pub(super) fn add(left: &[u8], right: &[u8]) -> Result<Bytes, Rejection> {
    if let Some(sum) = parse(left).zip(parse(right)).and_then(|(left, right)| left.checked_add(right)) {
        return Ok(format(sum));
    }
    let (left, right) = float(left).zip(float(right)).ok_or(Rejection::NotADecimal)?;
    let sum = Some(left + right).filter(|sum| sum.is_finite()).ok_or(Rejection::DecimalOverflow)?.to_string();
    Ok(parse(sum.as_bytes()).map_or_else(|| sum.into(), format))
}

fn as_text(text: &[u8]) -> Option<&str> {
    core::str::from_utf8((text.len() <= TEXT_BYTES_MAX).then_some(text)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_to_17_places_and_formatted_without_exponent() {
        for (text, formatted) in [
            ("-0", "0"),
            ("+007.50", "7.5"),
            (".5", "0.5"),
            ("5.", "5"),
            ("-5.0e3", "-5000"),
            ("25E-3", "0.025"),
            ("4e-18", "0"),
            ("-5e-18", "-0.00000000000000001"),
            ("9e-400", "0"),
            ("0.999999999999999999", "1"),
            ("1e21", "1000000000000000000000"),
        ] {
            assert_eq!(parse(text.as_bytes()).map(format), Some(formatted.into()), "{text}");
        }
        for text in ["", ".", "-", "e1", "1e", "--1", " 1", "1 ", "1.2.3", "1_0", "inf", "nan", "2e21"] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse(&format(i128::MAX)), Some(i128::MAX));
        assert_eq!(format(i128::MIN), "-1701411834604692317316.87303715884105728");
    }

    #[test]
    fn sums_beyond_fixed_point_use_floating_point() {
        let add = |left: &str, right: &str| add(left.as_bytes(), right.as_bytes());
        for (left, right, sum) in [
            ("0.1", "0.2", Ok("0.3".into())),
            ("1e21", "1e21", Ok("2000000000000000000000".into())),
            ("1e30", "-1e30", Ok("0".into())),
            ("1", "inf", Err(Rejection::DecimalOverflow)),
            ("inf", "nan", Err(Rejection::NotADecimal)),
        ] {
            assert_eq!(add(left, right), sum, "{left} + {right}");
        }
    }
}
