//! Revisions as entity tags, and the headers `If-Match` and `If-None-Match` (RFC 9110, 13.1).
//!
//! Both headers use the weak comparison. Not the strong one for `If-Match`, since a proxy that compresses
//! weakens every tag, although the tag still names exactly one stored value.

use super::problem::Problem;
use anser_model::types::operation::{Condition, Revision};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use headers::{ETag, Header, IfNoneMatch};

/// The size limit of a list of tags. It also bounds the requests that one write takes.
const LIST_BYTES_MAX: usize = 1024;
/// No key has this revision.
const NO_REVISION: Revision = Revision(0);

/// The tags of a conditional header.
pub(super) struct Tags {
    /// All lines of the header, as one list.
    text: String,
    /// This type of the library has the weak comparison.
    list: IfNoneMatch,
}

/// The tag of a revision.
pub(super) fn etag(revision: Revision) -> String {
    format!("\"{revision}\"")
}

impl Tags {
    /// Parses a header. A single revision needs no quotes, so that one from a document can be used.
    pub fn parse(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>, Problem> {
        if !headers.contains_key(name) {
            return Ok(None);
        }
        let invalid = || {
            Problem::invalid(format!(
                "{name}: expected * or up to {LIST_BYTES_MAX} bytes of ETags, such as \"117857263452831744\""
            ))
        };
        let lines: Result<Vec<&str>, _> = headers.get_all(name).iter().map(HeaderValue::to_str).collect();
        let mut text = lines.map_err(|_| invalid())?.join(",");
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            text = format!("\"{text}\"");
        }
        if text.len() > LIST_BYTES_MAX || (text != "*" && !has_quoted_tags(&text)) {
            return Err(invalid());
        }
        let value = HeaderValue::try_from(&text).map_err(|_| invalid())?;
        let list = IfNoneMatch::decode(&mut std::iter::once(&value)).map_err(|_| invalid())?;
        Ok(Some(Tags { text, list }))
    }

    /// The list as it was sent.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the header is `*`.
    pub fn is_any(&self) -> bool {
        self.list == IfNoneMatch::any()
    }

    /// Whether the tags match a key with this revision.
    pub fn matches(&self, revision: Revision) -> bool {
        etag(revision).parse::<ETag>().is_ok_and(|tag| !self.list.precondition_passes(&tag))
    }

    /// The condition that a write with `If-Match` tries first. If it fails, the reply has the key's revision.
    pub fn first_condition(&self) -> Condition {
        if self.is_any() {
            return Condition::Present;
        }
        let mut revisions = self.text.split('"').filter_map(|part| part.parse().ok()).map(Revision);
        Condition::Revision(revisions.find(|revision| self.matches(*revision)).unwrap_or(NO_REVISION))
    }
}

/// The library skips a malformed tag, which would make a mistake look like a failed condition.
fn has_quoted_tags(text: &str) -> bool {
    let quotes = text.matches('"').count();
    let mut quoted = text.split('"').skip(1).step_by(2);
    quotes > 0
        && quotes.is_multiple_of(2)
        && quoted.all(|tag| tag.bytes().all(|byte| byte.is_ascii_graphic()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::header::IF_MATCH;

    fn parse(lines: &[&str]) -> Result<Tags, Problem> {
        let headers = lines.iter().map(|line| (IF_MATCH, line.parse().unwrap())).collect();
        Tags::parse(&headers, &IF_MATCH).map(Option::unwrap)
    }

    #[test]
    fn weak_listed_and_bare_tags_match_their_revisions() {
        let cases: [(&[&str], bool, u64); 9] = [
            (&[r#""7""#], true, 7),
            (&["7"], true, 7),
            (&[r#"W/"7""#], true, 7),
            (&[r#""abc", "5",W/"7""#], true, 5),
            (&[r#""5""#, r#""7""#], true, 5),
            (&[r#""77""#], false, 77),
            (&[r#""7-gzip""#], false, 0),
            (&[r#""5,7""#], false, 0),
            (&[r#""+7""#], false, 0),
        ];
        for (lines, matches, first) in cases {
            let tags = parse(lines).unwrap();
            assert_eq!(tags.matches(Revision(7)), matches, "{lines:?}");
            assert_eq!(tags.first_condition(), Condition::Revision(Revision(first)), "{lines:?}");
        }
        let any = parse(&["*"]).unwrap();
        assert!(any.matches(Revision(7)) && any.first_condition() == Condition::Present);
    }

    #[test]
    fn malformed_header_is_refused() {
        for text in ["", "abc", "+7", "W/7", "\"7", "\"a b\"", "*, *", &"\"7\",".repeat(300)] {
            assert!(parse(&[text]).is_err(), "{text}");
        }
    }
}
