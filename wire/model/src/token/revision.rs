//! The context token of a linearizable keyspace, which makes a write conditional on the revision that the
//! client has read.
//!
//! ```text
//! version 3 | revision 8, unless the key was absent | 1, if the token is read-only | MAC 16
//! ```

use super::sealing::{MAC_BYTES, MacInput};
use super::{BadToken, unseal};
use crate::id::KeyspaceId;
use crate::key::Key;
use crate::types::operation::{Condition, Revision};
use alloc::string::String;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

pub(super) const VERSION: u8 = 3;
const READ_ONLY: u8 = 1;

/// The revision that a client has seen; `None` if the key was absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionToken(pub Option<Revision>);

impl RevisionToken {
    /// Encodes the token as text, authenticated with `mac_key`.
    pub fn seal(self, mac_key: &[u8; 32], keyspace: KeyspaceId, key: &Key) -> String {
        let content = self.0.map(|revision| revision.0.to_le_bytes());
        MacInput::of(VERSION, keyspace, key, content.as_slice().as_flattened()).seal(mac_key)
    }

    /// The token of a read that returned the rendering of a collection. [`RevisionToken::open`] refuses it.
    pub fn seal_read_only(revision: Revision, mac_key: &[u8; 32], keyspace: KeyspaceId, key: &Key) -> String {
        let content = [&revision.0.to_le_bytes()[..], &[READ_ONLY]].concat();
        MacInput::of(VERSION, keyspace, key, &content).seal(mac_key)
    }

    /// Verifies and decodes a token that was sealed with any of `mac_keys`.
    pub fn open(
        text: &str,
        mac_keys: &[[u8; 32]],
        keyspace: KeyspaceId,
        key: &Key,
    ) -> Result<RevisionToken, BadToken> {
        let (token, is_read_only) = unseal(text, mac_keys, keyspace, key, read)?;
        if is_read_only { Err(BadToken::ReadOnly) } else { Ok(token) }
    }

    /// Decodes a token without verifying it, as a client does. `None` for any other kind of token.
    pub fn peek(text: &str) -> Option<RevisionToken> {
        peek(text).map(|(token, _)| token)
    }

    /// Whether the text is from [`RevisionToken::seal_read_only`]. Does not verify it.
    pub fn is_read_only(text: &str) -> bool {
        peek(text).is_some_and(|(_, is_read_only)| is_read_only)
    }

    /// The condition of a write with this token.
    pub fn condition(self) -> Condition {
        self.0.map_or(Condition::Absent, Condition::Revision)
    }
}

fn peek(text: &str) -> Option<(RevisionToken, bool)> {
    let mut buffer = [0; 2 + size_of::<Revision>() + MAC_BYTES];
    let length = URL_SAFE_NO_PAD.decode_slice(text, &mut buffer).ok()?;
    let (version, content) = buffer.get(..length.checked_sub(MAC_BYTES)?)?.split_first()?;
    read(*version, content)
}

/// Decodes a token, and whether it is read-only.
fn read(version: u8, content: &[u8]) -> Option<(RevisionToken, bool)> {
    let token = |revision: &[u8; 8]| RevisionToken(Some(Revision(u64::from_le_bytes(*revision))));
    match (version, content.split_first_chunk()) {
        (VERSION, None) if content.is_empty() => Some((RevisionToken(None), false)),
        (VERSION, Some((revision, []))) => Some((token(revision), false)),
        (VERSION, Some((revision, [READ_ONLY]))) => Some((token(revision), true)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyState, Token};

    const SECRET: [u8; 32] = [7; 32];

    #[test]
    fn token_has_its_golden_text_and_belongs_to_one_key_and_keyspace() {
        let keyspace = KeyspaceId(1);
        let key = Key::new("k").unwrap();
        let open = |text: &str, keyspace, key| RevisionToken::open(text, &[SECRET], keyspace, key);
        let tokens = [None, Some(Revision(1 << 60))].map(RevisionToken);
        let texts = tokens.map(|token| token.seal(&SECRET, keyspace, &key));
        assert_eq!(texts, ["A3JuhuQWPmgnOa7hG-ZXsCE", "AwAAAAAAAAAQk6T49qShCX4UIVK3lg2Nug"]);
        let other = Key::new("other").unwrap();
        for (token, text) in tokens.into_iter().zip(texts) {
            assert_eq!(open(&text, keyspace, &key), Ok(token));
            assert_eq!(RevisionToken::peek(&text), Some(token));
            assert_eq!(open(&text, keyspace, &other), Err(BadToken::Forged));
            assert_eq!(Token::open(&text, &[SECRET], KeyspaceId(2), &key), Err(BadToken::Forged));
            assert_eq!(Token::open(&text, &[SECRET], keyspace, &key), Err(BadToken::Malformed));
        }
        let read_only = RevisionToken::seal_read_only(Revision(1 << 60), &SECRET, keyspace, &key);
        assert!(read_only.starts_with("AwAAAAAAAAAQA"), "{read_only}");
        assert_eq!(open(&read_only, keyspace, &key), Err(BadToken::ReadOnly));
        assert_eq!(RevisionToken::peek(&read_only), Some(tokens[1]));
        assert!(RevisionToken::is_read_only(&read_only));
        assert!(!RevisionToken::is_read_only(&tokens[1].seal(&SECRET, keyspace, &key)));
        let causal = Token::of(&KeyState::default()).seal(&SECRET, keyspace, &key);
        assert_eq!([&causal, "", "Aw"].map(RevisionToken::peek), [None; 3]);
        assert_eq!(open(&causal, keyspace, &key), Err(BadToken::Malformed));
    }
}
