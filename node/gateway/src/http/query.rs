//! Query parameters, and percent-decoding.
//!
//! Not a deserializer, since keys and bounds are bytes, and those of the libraries replace invalid UTF-8. A
//! parameter that no handler takes is refused, so that a misspelled `consistency` is never ignored.

use super::problem::Problem;
use crate::duration;
use anser_model::group::{GroupRange, KeyGroup};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use std::fmt::Display;
use std::time::Duration;

/// More parameters than any route has.
const PARAMETERS_MAX: usize = 16;
/// Most characters of a parameter's name in an error.
const SHOWN_CHARS_MAX: usize = 40;

/// The parameters that have not been taken yet.
pub(super) struct Query(Vec<(String, Bytes)>);

/// Decodes a part of a URL.
pub(super) fn decode(text: &str) -> Result<Bytes, Problem> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(Problem::invalid("the URL has a % without two hexadecimal digits; write it as %25"));
    }
    Ok(percent_decode_str(text).collect())
}

/// Parses a duration of at most `longest`.
pub(super) fn parse_duration(text: &str, longest: Duration) -> Result<Duration, String> {
    match duration::parse(text)? {
        parsed if parsed <= longest => Ok(parsed),
        _ => Err(format!("the limit is {}", duration::format(longest))),
    }
}

impl Query {
    /// Parses a query string. As in a form, `+` is a space.
    pub fn parse(text: &str) -> Result<Query, Problem> {
        let mut parameters: Vec<(String, Bytes)> = Vec::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name: String = name.chars().take(SHOWN_CHARS_MAX).collect();
            if parameters.iter().any(|(known, _)| *known == name) {
                return Err(Problem::invalid(format!("the parameter {name:?} is given twice")));
            }
            if parameters.len() == PARAMETERS_MAX {
                return Err(Problem::invalid("the URL has too many parameters"));
            }
            parameters.push((name, decode(&value.replace('+', " "))?));
        }
        Ok(Query(parameters))
    }

    /// Takes a parameter, which may be empty.
    fn take(&mut self, name: &str) -> Option<Bytes> {
        let at = self.0.iter().position(|(known, _)| known == name)?;
        Some(self.0.remove(at).1)
    }

    /// Takes a parameter of any bytes. An empty one counts as absent.
    pub fn bytes(&mut self, name: &str) -> Option<Bytes> {
        self.take(name).filter(|value| !value.is_empty())
    }

    /// Takes and parses a parameter.
    pub fn parsed<T, E: Display>(
        &mut self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Problem> {
        let parsed = self.take(name).map(|value| parse(&String::from_utf8_lossy(&value)));
        parsed.transpose().map_err(|why| Problem::invalid(format!("{name}: {why}")))
    }

    pub fn flag(&mut self, name: &str) -> Result<bool, Problem> {
        Ok(self.parsed(name, |text| text.parse().map_err(|_| "expected true or false"))?.unwrap_or(false))
    }

    pub fn duration(&mut self, name: &str, longest: Duration) -> Result<Option<Duration>, Problem> {
        self.parsed(name, |text| parse_duration(text, longest))
    }

    /// Takes `group` and, if that is given, `from`, `to` and `prefix`.
    pub fn range(&mut self) -> Result<Option<GroupRange>, Problem> {
        let Some(name) = self.take("group") else { return Ok(None) };
        let mut range = GroupRange::whole(KeyGroup::named(&name).map_err(Problem::invalid)?);
        range.start_at(&self.bytes("from").unwrap_or_default());
        range.keep_prefix(&self.bytes("prefix").unwrap_or_default());
        if let Some(to) = self.bytes("to") {
            range.end_before(&to);
        }
        range.check().map_err(Problem::invalid)?;
        Ok(Some(range))
    }

    /// Refuses the parameters that are left.
    pub fn finish(self) -> Result<(), Problem> {
        let Some((name, _)) = self.0.first() else { return Ok(()) };
        Err(Problem::invalid(match name.as_str() {
            "from" | "to" | "reverse" => {
                format!("the parameter {name:?} applies only to the page of a range, with `group`")
            }
            _ => format!("this request has no parameter {name:?}; see /v1/openapi.json"),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn values_are_bytes() {
        let mut query = Query::parse("prefix=a+%2B%ff=&cursor=&").unwrap();
        assert_eq!(query.bytes("prefix").unwrap(), b"a +\xff="[..]);
        assert_eq!(query.bytes("cursor"), None);
        assert!(query.finish().is_ok());
    }

    proptest! {
        #[test]
        fn percent_sign_is_decoded_or_refused(text in "[%a3zé+]{0,6}") {
            prop_assert!(decode(&text).map_or(text.contains('%'), |bytes| !bytes.contains(&b'%')));
        }
    }
}
