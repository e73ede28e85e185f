//! Splits an inline command into arguments, with the quoting rules of Redis.

use bytes::Bytes;

/// The arguments of a line; `None` if its quotes are unbalanced.
pub(super) fn split(mut line: &[u8]) -> Option<Vec<Bytes>> {
    let mut arguments = Vec::new();
    while let [first, rest @ ..] = line {
        if is_space(*first) {
            line = rest;
        } else {
            let mut argument = Vec::new();
            line = word(line, &mut argument)?;
            arguments.push(argument.into());
        }
    }
    Some(arguments)
}

/// C's `isspace`, which unlike `is_ascii_whitespace` includes the vertical tab.
fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Reads one argument, and returns the rest of the line. A quote may open anywhere, and ends the argument.
fn word<'a>(mut line: &'a [u8], argument: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        match line {
            [] | [b' ' | b'\t' | b'\r' | b'\n', ..] => return Some(line),
            [quote @ (b'"' | b'\''), rest @ ..] => {
                let rest = quoted(*quote, rest, argument)?;
                return rest.first().is_none_or(|&next| is_space(next)).then_some(rest);
            }
            [byte, rest @ ..] => {
                argument.push(*byte);
                line = rest;
            }
        }
    }
}

/// Reads up to the closing quote, and returns the rest of the line.
fn quoted<'a>(quote: u8, mut line: &'a [u8], argument: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, rest) = match line {
            [] => return None,
            [b'\\', escaped, rest @ ..] if quote == b'"' => unescape(*escaped, rest),
            [b'\\', b'\'', rest @ ..] => (b'\'', rest),
            [byte, rest @ ..] if *byte == quote => return Some(rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        argument.push(byte);
        line = rest;
    }
}

fn unescape(escaped: u8, rest: &[u8]) -> (u8, &[u8]) {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    if let (b'x', [high, low, after @ ..]) = (escaped, rest)
        && let (Some(high), Some(low)) = (digit(high), digit(low))
    {
        return ((high * 16 + low) as u8, after);
    }
    let byte = match escaped {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    };
    (byte, rest)
}
