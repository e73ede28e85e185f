//! Collections as JSON, for plain gets, exports and imports.
//!
//! The parser knows only this format. Not `serde_json`, since its default number parser may change the last
//! bit of a score.

mod stream;

use super::{Collection, Kind, Score};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

/// The nesting of the format: document, items, a stream's entry, its fields, pair, base64 object, string.
const DEPTH_MAX: usize = 7;

impl Collection {
    /// The collection as a JSON object.
    ///
    /// ```text
    /// {"type":"list","items":["b","a"]}
    /// {"type":"map","items":[["field","value"]]}
    /// {"type":"set","items":["a",{"base64":"/w=="}]}
    /// {"type":"sorted_set","items":[["a",1.5],["b","inf"]]}
    /// {"type":"stream","items":[{"id":"1-0","fields":[["field","value"]]}]}
    /// ```
    ///
    /// Bytes that are not UTF-8 become a `base64` object, and infinite scores become strings. A stream has
    /// one item for each of its [records](Collection::stream_records).
    pub fn to_json(&self) -> String {
        let mut out = format!(r#"{{"type":"{}","items":["#, self.kind().name());
        match self.kind() {
            Kind::Set => put_all(&mut out, self.names(), |out, member| put_bytes(out, member)),
            Kind::List | Kind::String => put_all(&mut out, self.contents(), |out, item| put_bytes(out, item)),
            Kind::Stream => put_all(&mut out, self.stream_records(), stream::put_record),
            Kind::Map => put_all(&mut out, self.iter(), |out, (field, value)| {
                put_pair(out, field, |out| put_bytes(out, value));
            }),
            Kind::SortedSet => put_all(&mut out, self.scored(), |out, (member, score)| {
                let quote = if score.get().is_finite() { "" } else { "\"" };
                put_pair(out, &member, |out| out.extend([quote, &score.to_string(), quote]));
            }),
        }
        out + "]}"
    }

    /// The inverse of [`Collection::to_json`], for any whitespace and order of members. `None` for other
    /// text.
    pub fn from_json(text: &str) -> Option<Collection> {
        let mut parser = Parser(text);
        let Json::Object(mut members) = parser.value(DEPTH_MAX)? else { return None };
        if !parser.0.trim_ascii().is_empty() {
            return None;
        }
        members.sort_by(|left, right| left.0.cmp(&right.0));
        let [(first, Json::Array(items)), (second, Json::Text(kind))] = <[_; 2]>::try_from(members).ok()?
        else {
            return None;
        };
        if first != "items" || second != "type" {
            return None;
        }
        let items = items.into_iter();
        Some(match Kind::from_name(&kind)? {
            Kind::Set => Collection::set(items.map(Json::into_bytes).collect::<Option<Vec<_>>>()?),
            Kind::List => Collection::list(items.map(Json::into_bytes).collect::<Option<Vec<_>>>()?),
            Kind::Map => Collection::map(pairs(items, Json::into_bytes)?),
            Kind::SortedSet => Collection::sorted_set(pairs(items, Json::into_score)?),
            Kind::Stream => {
                let stream = Collection::stream(items.map(stream::parse_record).collect::<Option<Vec<_>>>()?);
                if !stream.iter().all(Collection::is_stream_element) {
                    return None;
                }
                stream
            }
            Kind::String => return None,
        })
    }
}

fn put_all<T>(out: &mut String, items: impl IntoIterator<Item = T>, put: impl Fn(&mut String, T)) {
    for (index, item) in items.into_iter().enumerate() {
        out.extend((index > 0).then_some(','));
        put(out, item);
    }
}

fn put_pair(out: &mut String, name: &[u8], put_second: impl FnOnce(&mut String)) {
    out.push('[');
    put_bytes(out, name);
    out.push(',');
    put_second(out);
    out.push(']');
}

fn put_bytes(out: &mut String, bytes: &[u8]) {
    let Ok(text) = core::str::from_utf8(bytes) else {
        return out.extend([r#"{"base64":""#, &STANDARD.encode(bytes), r#""}"#]);
    };
    out.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            // Not `format!`, which would allocate for each of millions of zero bytes.
            ..' ' => {
                out.push_str(if character < '\x10' { "\\u000" } else { "\\u001" });
                out.push(char::from_digit(u32::from(character) % 16, 16).unwrap_or('0'));
            }
            _ => out.push(character),
        }
    }
    out.push('"');
}

enum Json {
    Text(String),
    Number(f64),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    fn into_bytes(self) -> Option<Bytes> {
        match self {
            Json::Text(text) => Some(text.into()),
            Json::Object(members) => {
                let [(name, Json::Text(text))] = members.as_slice() else { return None };
                if name == "base64" { STANDARD.decode(text).ok().map(Bytes::from) } else { None }
            }
            Json::Number(_) | Json::Array(_) => None,
        }
    }

    fn into_score(self) -> Option<Score> {
        match self {
            Json::Number(number) => Score::new(number),
            Json::Text(text) => Score::new(text.parse().ok()?),
            Json::Array(_) | Json::Object(_) => None,
        }
    }
}

fn pairs<T>(items: impl Iterator<Item = Json>, convert: fn(Json) -> Option<T>) -> Option<Vec<(Bytes, T)>> {
    let pair = |item| {
        let Json::Array(pair) = item else { return None };
        let [name, second] = <[Json; 2]>::try_from(pair).ok()?;
        name.into_bytes().zip(convert(second))
    };
    items.map(pair).collect()
}

/// The unread text.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Option<Json> {
        let depth = depth.checked_sub(1)?;
        if self.skip('"').is_some() {
            self.string().map(Json::Text)
        } else if self.skip('[').is_some() {
            self.sequence(']', |parser| parser.value(depth)).map(Json::Array)
        } else if self.skip('{').is_some() {
            let member = |parser: &mut Self| {
                let name = parser.skip('"').and_then(|()| parser.string())?;
                parser.skip(':')?;
                Some((name, parser.value(depth)?))
            };
            self.sequence('}', member).map(Json::Object)
        } else {
            let length =
                self.0.find(|character| !matches!(character, '0'..='9' | '+' | '-' | '.' | 'e' | 'E'))?;
            self.take(length)?.parse().ok().map(Json::Number)
        }
    }

    fn sequence<T>(&mut self, end: char, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while self.skip(end).is_none() {
            if !items.is_empty() {
                self.skip(',')?;
            }
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Reads the rest of a string after its opening quote.
    fn string(&mut self) -> Option<String> {
        let mut text = String::new();
        loop {
            text.push_str(self.take(self.0.find(['"', '\\'])?)?);
            if self.take(1)? == "\"" {
                return Some(text);
            }
            text.push(match self.take(1)? {
                "b" => '\x08',
                "f" => '\x0c',
                "n" => '\n',
                "r" => '\r',
                "t" => '\t',
                "u" => self.code_point()?,
                literal @ ("\"" | "\\" | "/") => literal.chars().next()?,
                _ => return None,
            });
        }
    }

    fn code_point(&mut self) -> Option<char> {
        let first = u16::from_str_radix(self.take(4)?, 16).ok()?;
        char::from_u32(first.into()).or_else(|| {
            let second = u16::from_str_radix(self.take(6)?.strip_prefix("\\u")?, 16).ok()?;
            char::decode_utf16([first, second]).next()?.ok()
        })
    }

    /// Skips whitespace, and then `expected` if it is next.
    fn skip(&mut self, expected: char) -> Option<()> {
        self.0 = self.0.trim_ascii_start();
        self.0 = self.0.strip_prefix(expected)?;
        Some(())
    }

    fn take(&mut self, length: usize) -> Option<&str> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }
}
