//! The form of a put that replaces a key's whole value, whatever the keyspace's `blind` and `ttl` are.
//!
//! It is an ordinary [`PutRequest`](crate::client::PutRequest) with reserved field values, and not a new
//! variant of [`ContextArg`], since the SDK has released that type as exhaustive.

use crate::client::ContextArg;
use alloc::string::String;

/// The expiry time of a value that never expires, even in a keyspace with a TTL. It is stored as no expiry.
pub const EXPIRES_NEVER: u64 = u64::MAX;

/// Starts the context of a replacing put. No token contains it.
const MARKER: char = '~';

/// Stands in place of the token in an [ordered put](ordered_context). No token equals it.
pub const ORDERED: &str = ">";

/// The context of a put that supersedes all older versions on every replica. With the token of a read, the
/// put is accepted only with a timestamp after every version of that read.
pub fn context(read: Option<&str>) -> ContextArg {
    let read = read.unwrap_or_default();
    let mut text = String::with_capacity(MARKER.len_utf8() + read.len());
    text.push(MARKER);
    text.push_str(read);
    ContextArg::Token(text)
}

/// The context of a replacing put that stands for a `Set` command. Its first attempt is refused, without
/// effect, if the minter has executed a later command on the key.
pub fn ordered_context() -> ContextArg {
    context(Some(ORDERED))
}

/// If `text` is the context of a replacing put, the token of its read, which is empty if there was none.
pub fn read_token(text: &str) -> Option<&str> {
    text.strip_prefix(MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_has_its_golden_text() {
        assert_eq!(context(None), ContextArg::Token("~".into()));
        assert_eq!(context(Some("AQID")), ContextArg::Token("~AQID".into()));
        assert_eq!(ordered_context(), ContextArg::Token("~>".into()));
        assert_eq!(["~", "~AQID", "AQID"].map(read_token), [Some(""), Some("AQID"), None]);
    }
}
