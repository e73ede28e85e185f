//! Detects integer keys that a spreadsheet or data frame has reformatted as floating-point numbers.
//!
//! Such keys are stored as written, since `1.0` may be a version number, but a later `get 101` would not find
//! `101.0`.

use super::record::{InputPosition, excerpt};
use anser_client::Key;

/// Counts suspicious keys and remembers the first.
#[derive(Default)]
pub(super) struct FloatKeys {
    count: u64,
    first: Option<(InputPosition, String)>,
}

impl FloatKeys {
    pub fn check(&mut self, position: InputPosition, key: &Key) {
        if let Some(text) = std::str::from_utf8(key.as_bytes()).ok().filter(|text| is_reformatted(text)) {
            self.count += 1;
            self.first.get_or_insert_with(|| (position, excerpt(text)));
        }
    }

    /// One warning for the whole file, if any key was suspicious.
    pub fn warning(self) -> Option<String> {
        let (position, key) = self.first?;
        Some(format!(
            "warning: {position}: the key {key} looks like an integer that was exported as a decimal number \
             ({} such keys in total); keys are used exactly as written, so export that column as text if \
             this is unintended",
            self.count
        ))
    }
}

/// Matches `101.0`, `101,00` and `1.23E+11`.
fn is_reformatted(key: &str) -> bool {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let key = key.strip_prefix('-').unwrap_or(key);
    if let Some((mantissa, exponent)) = key.split_once("E+").or_else(|| key.split_once("e+")) {
        return is_digits(exponent) && mantissa.splitn(2, ['.', ',']).all(is_digits);
    }
    key.split_once(['.', ',']).is_some_and(|(integer, fraction)| {
        is_digits(integer) && is_digits(fraction) && fraction.bytes().all(|byte| byte == b'0')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_integers_in_floating_point_notation_are_suspicious() {
        for key in ["101.0", "-7.00", "101,0", "1.23E+11", "1e+21"] {
            assert!(is_reformatted(key), "{key}");
        }
        for key in ["101", "1.5", "10.0.0.0", "v1.0", "1.", ".0", "12e4", "e+1"] {
            assert!(!is_reformatted(key), "{key}");
        }
    }
}
