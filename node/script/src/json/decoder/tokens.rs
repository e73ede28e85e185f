//! Splits JSON text into tokens, in linear time.
//!
//! As in Redis, a zero byte ends the text, a string may hold any other byte, and a number is whatever C's
//! `strtod` reads.

use std::borrow::Cow;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum JsonToken<'a> {
    ObjectStart,
    ObjectEnd,
    ArrayStart,
    ArrayEnd,
    Colon,
    Comma,
    /// The content, with its escape sequences resolved.
    String(Cow<'a, [u8]>),
    /// The text of a number.
    Number(&'a [u8]),
    Boolean(bool),
    Null,
    End,
    /// Not a token, for this reason.
    Invalid(&'static str),
}

impl JsonToken<'_> {
    pub(super) const INVALID_NUMBER: JsonToken<'static> = JsonToken::Invalid("invalid number");

    /// The name in Redis' error messages.
    pub(super) fn name(&self) -> &'static str {
        match self {
            JsonToken::ObjectStart => "T_OBJ_BEGIN",
            JsonToken::ObjectEnd => "T_OBJ_END",
            JsonToken::ArrayStart => "T_ARR_BEGIN",
            JsonToken::ArrayEnd => "T_ARR_END",
            JsonToken::Colon => "T_COLON",
            JsonToken::Comma => "T_COMMA",
            JsonToken::String(_) => "T_STRING",
            JsonToken::Number(_) => "T_NUMBER",
            JsonToken::Boolean(_) => "T_BOOLEAN",
            JsonToken::Null => "T_NULL",
            JsonToken::End => "T_END",
            JsonToken::Invalid(reason) => reason,
        }
    }
}

pub(super) struct Tokens<'a> {
    text_bytes: usize,
    rest: &'a [u8],
    /// The text from the last token on, or from the fault in it.
    last: &'a [u8],
    allows_invalid_numbers: bool,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a [u8], allows_invalid_numbers: bool) -> Tokens<'a> {
        Tokens { text_bytes: text.len(), rest: text, last: text, allows_invalid_numbers }
    }

    /// The position of the last token or its fault, counted from 1.
    pub(super) fn position(&self) -> usize {
        self.text_bytes - self.last.len() + 1
    }

    pub(super) fn read(&mut self) -> JsonToken<'a> {
        self.take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.last = self.rest;
        let (token, rest) = match self.rest {
            [] | [0, ..] => return JsonToken::End,
            [b'{', rest @ ..] => (JsonToken::ObjectStart, rest),
            [b'}', rest @ ..] => (JsonToken::ObjectEnd, rest),
            [b'[', rest @ ..] => (JsonToken::ArrayStart, rest),
            [b']', rest @ ..] => (JsonToken::ArrayEnd, rest),
            [b':', rest @ ..] => (JsonToken::Colon, rest),
            [b',', rest @ ..] => (JsonToken::Comma, rest),
            [b't', b'r', b'u', b'e', rest @ ..] => (JsonToken::Boolean(true), rest),
            [b'f', b'a', b'l', b's', b'e', rest @ ..] => (JsonToken::Boolean(false), rest),
            [b'n', b'u', b'l', b'l', rest @ ..] => (JsonToken::Null, rest),
            [b'"', rest @ ..] => {
                self.rest = rest;
                return self.string();
            }
            _ => return self.number(),
        };
        self.rest = rest;
        token
    }

    fn take_while(&mut self, is_taken: impl Fn(u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().take_while(|byte| is_taken(**byte)).count();
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// Reads a string from after its opening quote.
    fn string(&mut self) -> JsonToken<'a> {
        let is_plain = |byte| !matches!(byte, b'"' | b'\\' | 0);
        let mut content = Cow::Borrowed(self.take_while(is_plain));
        loop {
            let escaped = match self.rest {
                [b'"', rest @ ..] => {
                    self.rest = rest;
                    return JsonToken::String(content);
                }
                [b'\\', b'u', ..] => unicode_escape(self.rest).ok_or("invalid unicode escape code"),
                [b'\\', rest @ ..] => short_escape(rest).ok_or("invalid escape code"),
                _ => Err("unexpected end of string"),
            };
            match escaped {
                Ok((character, rest)) => {
                    self.rest = rest;
                    content.to_mut().extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    content.to_mut().extend_from_slice(self.take_while(is_plain));
                }
                Err(reason) => {
                    self.last = self.rest;
                    return JsonToken::Invalid(reason);
                }
            }
        }
    }

    fn number(&mut self) -> JsonToken<'a> {
        let is_invalid = starts_invalid_number(self.rest);
        let is_refused = is_invalid && !self.allows_invalid_numbers;
        let starts_like_json = matches!(self.rest, [b'-' | b'0'..=b'9', ..]);
        if !starts_like_json && (is_refused || !is_invalid) {
            return JsonToken::Invalid("invalid token");
        }
        let (text, rest) = self.rest.split_at(number_length(self.rest));
        if is_refused || text.is_empty() {
            return JsonToken::INVALID_NUMBER;
        }
        self.rest = rest;
        JsonToken::Number(text)
    }
}

/// The character that the text after a backslash stands for, and the remaining text.
fn short_escape(text: &[u8]) -> Option<(char, &[u8])> {
    let (code, rest) = text.split_first()?;
    let character = match code {
        b'"' | b'\\' | b'/' => char::from(*code),
        b'b' => '\x08',
        b't' => '\t',
        b'n' => '\n',
        b'f' => '\x0c',
        b'r' => '\r',
        _ => return None,
    };
    Some((character, rest))
}

/// The character of one `\uXXXX` or of a surrogate pair, and the remaining text.
fn unicode_escape(text: &[u8]) -> Option<(char, &[u8])> {
    let (first, rest) = code_unit(text)?;
    if let Some(character) = char::from_u32(first.into()) {
        return Some((character, rest));
    }
    let (second, rest) = code_unit(rest)?;
    Some((char::decode_utf16([first, second]).next()?.ok()?, rest))
}

fn code_unit(text: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = text.strip_prefix(b"\\u")?.split_at_checked(4)?;
    let append = |unit: u16, digit: &u8| Some((unit << 4) | char::from(*digit).to_digit(16)? as u16);
    Some((digits.iter().try_fold(0, append)?, rest))
}

fn starts_with_word(text: &[u8], word: &str) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether the text starts in a way that the setting `decode_invalid_numbers` governs.
fn starts_invalid_number(text: &[u8]) -> bool {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    text.starts_with(b"+")
        || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || starts_with_word(unsigned, "inf")
        || starts_with_word(unsigned, "nan")
}

/// The length of the number at the start of the text; 0 if there is none.
fn number_length(text: &[u8]) -> usize {
    let (sign, unsigned) = split_sign(text);
    let word = ["infinity", "inf", "nan"].into_iter().find(|word| starts_with_word(unsigned, word));
    let hexadecimal = || match unsigned {
        [b'0', b'x' | b'X', rest @ ..] => Some(2 + digits_length(rest, 16, b'p')?),
        _ => None,
    };
    let length = word.map(str::len).or_else(hexadecimal).or_else(|| digits_length(unsigned, 10, b'e'));
    length.map_or(0, |length| sign + length)
}

/// The length of digits with an optional point and exponent; `None` if there is no digit.
fn digits_length(text: &[u8], radix: u32, exponent_mark: u8) -> Option<usize> {
    let mut rest = after_digits(text, radix);
    let mut has_digit = rest.len() < text.len();
    if let [b'.', fraction @ ..] = rest {
        rest = after_digits(fraction, radix);
        has_digit |= rest.len() < fraction.len();
    }
    if let [mark, exponent @ ..] = rest
        && mark.eq_ignore_ascii_case(&exponent_mark)
        && let (_, digits @ [b'0'..=b'9', ..]) = split_sign(exponent)
    {
        rest = after_digits(digits, 10);
    }
    has_digit.then_some(text.len() - rest.len())
}

/// The length of a leading sign, and the text after it.
fn split_sign(text: &[u8]) -> (usize, &[u8]) {
    match text {
        [b'+' | b'-', unsigned @ ..] => (1, unsigned),
        _ => (0, text),
    }
}

fn after_digits(text: &[u8], radix: u32) -> &[u8] {
    text.split_at(text.iter().take_while(|byte| char::from(**byte).is_digit(radix)).count()).1
}
