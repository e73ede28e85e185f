//! Parses and formats durations such as `500ms`, `2s` and `30d`, for settings and command-line options.

use serde::{Deserialize, Deserializer};
use std::time::Duration;

/// Parses a number followed by a unit: `ms`, `s`, `m`, `h` or `d`. The minimum is 1 ms.
pub fn parse(text: &str) -> Result<Duration, String> {
    const HINT: &str = "expected a number and a unit, such as 500ms, 2s, 1.5m, 12h or 30d";
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or(HINT)?;
    let (number, unit) = text.split_at(digits);
    let number: f64 = number.parse().map_err(|_| HINT)?;
    let unit_seconds = match unit {
        "ms" => 0.001,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86400.0,
        _ => return Err(HINT.to_owned()),
    };
    let duration = Duration::try_from_secs_f64(number * unit_seconds).map_err(|_| HINT)?;
    if duration < Duration::from_millis(1) {
        return Err("the duration must be at least 1ms".to_owned());
    }
    Ok(duration)
}

/// Formats a duration, truncated to milliseconds, in the largest unit that divides it.
pub fn format(duration: Duration) -> String {
    const UNITS: [(u128, &str); 5] =
        [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s"), (1, "ms")];
    let ms = duration.as_millis();
    let fits = UNITS.iter().find(|(unit, _)| ms.is_multiple_of(*unit));
    fits.map_or_else(String::new, |(unit, name)| format!("{}{name}", ms / unit))
}

/// A setting whose value is a duration or `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrOff(pub Option<Duration>);

impl<'de> Deserialize<'de> for OrOff {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<OrOff, D::Error> {
        let text = String::deserialize(deserializer)?;
        let duration = if text == "off" { None } else { Some(parse(&text)) };
        duration
            .transpose()
            .map(OrOff)
            .map_err(|hint| serde::de::Error::custom(format!("{hint}; use \"off\" to disable")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_round_trip_and_invalid_ones_are_refused() {
        assert_eq!(parse("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse("2s"), Ok(Duration::from_secs(2)));
        assert_eq!(parse("1.5m"), Ok(Duration::from_secs(90)));
        assert_eq!(parse("7d"), Ok(Duration::from_secs(7 * 86400)));
        for text in ["500ms", "2s", "90m", "36h", "7d"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
        for bad in ["", "2", "s", "2 s", "-1s", "1.2.3s", "0s", "0.1ms", "1y", "999999999999999999999d"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
