//! The opaque context token that a client receives with a reply and passes to its next write.
//!
//! A MAC binds the token to one cluster, keyspace and key, so a client cannot claim to have seen versions
//! that it was never sent. The token has no ring version, so it stays valid across ring changes.
//!
//! ```text
//! base64url without padding of:
//!   version 1 | context | rids: count, hash 8 * | MAC 16
//!   version 2 | context | rids: count, hash 8 * | newest 8 | newest - watermark | MAC 16
//!   version 4 | newest 8 | MAC 16
//! MAC = first 16 bytes of keyed BLAKE3 over:
//!   version | keyspace 4 | key length 4 | key | everything between version and MAC
//! ```
//!
//! Version 2 adds two timestamps. A write with the token must be newer than `newest`, or a blind write that
//! it has seen would supersede it. `watermark` supersedes all older versions, although the token does not
//! list them. Release 0.1.0 issued version 1. Version 3 is a [`RevisionToken`].
//!
//! No token covers cells. A read of a counter or a collection returns version 4, which is read-only, so that
//! no client writes the rendered value back as a string.

mod revision;
mod sealing;

pub use revision::RevisionToken;

use crate::context::Context;
use crate::encoding::{ByteReader, put_length, put_varint};
use crate::hlc::Hlc;
use crate::id::{KeyspaceId, RequestId};
use crate::key::Key;
use crate::state::{KeyState, SUPERSEDED_MAX, Supersedes, TokenClocks};
use alloc::string::String;
use alloc::vec::Vec;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sealing::MacInput;
use smallvec::SmallVec;

/// Maximum length of a token's text, in bytes. It allows thousands of dot authors, where tens are already
/// unusual.
pub const TOKEN_TEXT_BYTES_MAX: usize = 256 * 1024;
const VERSION: u8 = 1;
/// Version 1 followed by [`TokenClocks`].
const VERSION_WITH_CLOCKS: u8 = 2;
const VERSION_READ_ONLY: u8 = 4;
const HASH_BYTES: usize = 8;
/// Most tokens have fewer request IDs, and need no allocation for them.
const INLINE_HASHES: usize = 16;

/// The versions of a key that a client has seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    context: Context,
    rids: Vec<u64>,
    /// `None` in a version 1 token.
    clocks: Option<TokenClocks>,
    is_read_only: bool,
}

/// Why a context token was rejected. Nothing was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// The text is not base64url, has an invalid length, or cannot be decoded.
    #[error("the context is malformed; pass it exactly as `get` or `put` printed it")]
    Malformed,
    /// The token's version is unknown to this build.
    #[error("the context is malformed, or has version {0}, which this node does not support")]
    UnknownVersion(u8),
    /// The MAC does not match: the token was altered, or belongs to another cluster, keyspace or key.
    #[error("the context does not belong to this cluster, keyspace and key; read the key again")]
    Forged,
    /// The token is from a read of a counter or a collection.
    #[error(
        "the context is read-only, since the key holds a counter or a collection; use the commands of its type, or write without a context to replace it"
    )]
    ReadOnly,
}

impl Token {
    /// The token for a get of `state` at the Unix time `now_ms`. If the key has cells, it is read-only while
    /// any of them is visible, and otherwise carries their expiry.
    pub fn of_read(state: &KeyState, now_ms: u64) -> Token {
        let mut token = Token::of(state);
        if state.has_cells() {
            let watermark = state.swept_at(now_ms);
            token.clocks = Some(TokenClocks { newest: state.newest().max(watermark), watermark });
            token.is_read_only = state.has_live_cells(watermark);
        }
        token
    }

    /// The token for the versions of `state`: its whole context, and all its live and superseded request IDs.
    pub fn of(state: &KeyState) -> Token {
        Token {
            context: state.context().clone(),
            rids: request_ids(state).into_vec(),
            clocks: Some(clocks(state)),
            is_read_only: false,
        }
    }

    /// The token for the writer of `rid`, given the state after its write.
    ///
    /// It covers that write and all superseded requests. It excludes live siblings, which the writer has not
    /// seen and so must not supersede.
    pub fn of_write(state: &KeyState, rid: &RequestId) -> Token {
        let mut token = Token::of(state);
        for (unseen, version) in state.live().iter().filter(|(live, _)| live != rid) {
            let hash = unseen.hash64();
            token.rids.retain(|known| *known != hash);
            // This also removes the write's own dot if it is a later one by the same author. The request ID
            // covers it.
            version.dots.iter().for_each(|dot| token.context.remove_from(dot));
            if state.watermark().is_some_and(|watermark| watermark.rid == *unseen)
                && let Some(clocks) = &mut token.clocks
            {
                clocks.watermark = Hlc::default();
            }
        }
        token.limit_request_ids(state, rid);
        token
    }

    /// Limits the request IDs to the size of a replica's superseded set, so that the receiving replica cannot
    /// evict the writer's own ID, which may be the only evidence of its write.
    fn limit_request_ids(&mut self, state: &KeyState, own: &RequestId) {
        if self.rids.len() <= SUPERSEDED_MAX {
            return;
        }
        let mut latest: Vec<(Hlc, u64)> =
            state.superseded().iter().map(|(hash, issued)| (*issued, *hash)).collect();
        latest.sort_unstable_by(|a, b| b.cmp(a));
        let own = own.hash64();
        let superseded = latest.into_iter().map(|(_, hash)| hash).filter(|hash| *hash != own);
        self.rids = core::iter::once(own).chain(superseded.take(SUPERSEDED_MAX - 1)).collect();
        self.rids.sort_unstable();
    }

    /// Encodes the token as text (base64url without padding), authenticated with `mac_key`.
    pub fn seal(&self, mac_key: &[u8; 32], keyspace: KeyspaceId, key: &Key) -> String {
        if self.is_read_only {
            let newest = self.clocks.unwrap_or_default().newest.0.to_le_bytes();
            return MacInput::of(VERSION_READ_ONLY, keyspace, key, &newest).seal(mac_key);
        }
        encode(&self.context, &self.rids, self.clocks, keyspace, key).seal(mac_key)
    }

    /// Seals [`Token::of_read`]. It copies nothing from the state of a plain value.
    pub fn seal_read(
        state: &KeyState,
        now_ms: u64,
        mac_key: &[u8; 32],
        keyspace: KeyspaceId,
        key: &Key,
    ) -> String {
        if state.has_cells() {
            return Token::of_read(state, now_ms).seal(mac_key, keyspace, key);
        }
        encode(state.context(), &request_ids(state), Some(clocks(state)), keyspace, key).seal(mac_key)
    }

    /// Verifies and decodes a token that was sealed with any of `mac_keys`.
    pub fn open(
        text: &str,
        mac_keys: &[[u8; 32]],
        keyspace: KeyspaceId,
        key: &Key,
    ) -> Result<Token, BadToken> {
        let token = unseal(text, mac_keys, keyspace, key, read)?;
        if token.is_read_only { Err(BadToken::ReadOnly) } else { Ok(token) }
    }

    /// Like [`Token::open`], but returns only [`TokenClocks::newest`], and also accepts a read-only token.
    /// For a blind write that must follow a read.
    pub fn open_newest(
        text: &str,
        mac_keys: &[[u8; 32]],
        keyspace: KeyspaceId,
        key: &Key,
    ) -> Result<Hlc, BadToken> {
        Ok(unseal(text, mac_keys, keyspace, key, read)?.clocks.unwrap_or_default().newest)
    }

    /// Whether a token's text is that of a read-only token. Does not verify it.
    pub fn is_read_only(text: &str) -> bool {
        let mut buffer = [0; 3];
        text.get(..4).is_some_and(|start| URL_SAFE_NO_PAD.decode_slice(start, &mut buffer).is_ok())
            && matches!(buffer, [VERSION_READ_ONLY, ..])
    }

    /// The versions that a write with this token supersedes.
    pub fn into_supersedes(self) -> Supersedes {
        Supersedes::Token { context: self.context, rids: self.rids, clocks: self.clocks.unwrap_or_default() }
    }
}

/// The hashes of a state's live and superseded request IDs, in order.
#[inline]
fn request_ids(state: &KeyState) -> SmallVec<[u64; INLINE_HASHES]> {
    let mut rids = SmallVec::with_capacity(state.superseded().len() + state.live().len());
    rids.extend(state.superseded().iter().map(|(hash, _)| *hash));
    for hash in state.live().iter().map(|(rid, _)| rid.hash64()) {
        if let Err(position) = rids.binary_search(&hash) {
            rids.insert(position, hash);
        }
    }
    rids
}

fn clocks(state: &KeyState) -> TokenClocks {
    TokenClocks { newest: state.newest(), watermark: state.swept() }
}

/// The content of a token that is not read-only.
fn encode(
    context: &Context,
    rids: &[u64],
    clocks: Option<TokenClocks>,
    keyspace: KeyspaceId,
    key: &Key,
) -> MacInput {
    let version = if clocks.is_some() { VERSION_WITH_CLOCKS } else { VERSION };
    let content_bytes = 3 + 34 * context.len() + 3 + HASH_BYTES * rids.len() + 18;
    let mut input = MacInput::new(version, keyspace, key, content_bytes);
    let bytes = input.buffer();
    context.encode_into(bytes);
    put_length(bytes, rids.len());
    for hash in rids {
        bytes.extend_from_slice(&hash.to_le_bytes());
    }
    if let Some(TokenClocks { newest, watermark }) = clocks {
        bytes.extend_from_slice(&newest.0.to_le_bytes());
        put_varint(bytes, newest.0.saturating_sub(watermark.0));
    }
    input
}

/// Verifies a token's MAC, then decodes its version and content with `read`.
fn unseal<T>(
    text: &str,
    mac_keys: &[[u8; 32]],
    keyspace: KeyspaceId,
    key: &Key,
    read: impl FnOnce(u8, &[u8]) -> Option<T>,
) -> Result<T, BadToken> {
    if text.len() > TOKEN_TEXT_BYTES_MAX {
        return Err(BadToken::Malformed);
    }
    let versions = [VERSION, VERSION_WITH_CLOCKS, revision::VERSION, VERSION_READ_ONLY];
    let input = MacInput::open(text, mac_keys, keyspace, key, &versions)?;
    read(input.version(), input.content()).ok_or(BadToken::Malformed)
}

fn read(version: u8, content: &[u8]) -> Option<Token> {
    if version == revision::VERSION {
        return None;
    }
    if version == VERSION_READ_ONLY {
        let newest = Hlc(u64::from_le_bytes(content.try_into().ok()?));
        let clocks = Some(TokenClocks { newest, watermark: Hlc::default() });
        return Some(Token { context: Context::default(), rids: Vec::new(), clocks, is_read_only: true });
    }
    let mut reader = ByteReader::new(content);
    let context = Context::read(&mut reader)?;
    let count = reader.count(HASH_BYTES)?;
    let mut rids = Vec::with_capacity(count);
    for _ in 0..count {
        rids.push(reader.u64()?);
    }
    let clocks = if version == VERSION_WITH_CLOCKS { Some(read_clocks(&mut reader)?) } else { None };
    reader.rest().is_empty().then_some(Token { context, rids, clocks, is_read_only: false })
}

fn read_clocks(reader: &mut ByteReader<'_>) -> Option<TokenClocks> {
    let newest = reader.u64()?;
    let watermark = newest.checked_sub(reader.canonical_varint()?)?;
    Some(TokenClocks { newest: Hlc(newest), watermark: Hlc(watermark) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{DotAuthor, InstanceId, NodeId};
    use crate::state::{VersionBody, Write};
    use bytes::Bytes;

    const KEYSPACE: KeyspaceId = KeyspaceId(1);
    const SECRET: [u8; 32] = [7; 32];

    fn key(text: &'static str) -> Key {
        Key::new(text).unwrap()
    }

    /// The state after `writes` writes, each superseding the previous one.
    fn state(writes: u64) -> KeyState {
        let mut state = KeyState::default();
        for counter in 1..=writes {
            let write = Write {
                rid: RequestId { writer: 9, seq: counter },
                issued: Hlc(counter),
                expires: None,
                body: VersionBody::Value(Bytes::from_static(b"v")),
                seen: Supersedes::Present,
                retry: false,
            };
            state.mint(DotAuthor { node: NodeId([3; 16]), life: InstanceId(5) }, counter, &write).unwrap();
        }
        state
    }

    fn token() -> Token {
        Token::of(&state(2))
    }

    #[test]
    fn read_token_covers_live_and_superseded_requests() {
        let mut both = [1, 2].map(|seq| RequestId { writer: 9, seq }.hash64());
        both.sort_unstable();
        assert_eq!(token().rids, both);
    }

    #[test]
    fn read_token_is_the_same_without_a_copy() {
        for state in [0, 2, SUPERSEDED_MAX as u64 + 1].map(state) {
            let copied = Token::of_read(&state, 1);
            assert!(copied.rids.is_sorted());
            let text = Token::seal_read(&state, 1, &SECRET, KEYSPACE, &key("k"));
            assert_eq!(Token::open(&text, &[SECRET], KEYSPACE, &key("k")), Ok(copied));
        }
    }

    #[test]
    fn write_token_supersedes_its_write_but_no_unseen_sibling() {
        let actor = |node| DotAuthor { node: NodeId([node; 16]), life: InstanceId(5) };
        let write = |seq, seen| Write {
            rid: RequestId { writer: 9, seq },
            issued: Hlc(seq),
            expires: None,
            body: VersionBody::Value(Bytes::from_static(b"v")),
            seen,
            retry: false,
        };
        // The sibling is minted before or after the write, by the same replica or another.
        for (sibling, own) in [((3, 1), (3, 2)), ((3, 2), (3, 1)), ((4, 1), (3, 1)), ((3, 1), (4, 1))] {
            let mut state = KeyState::default();
            let mut minted = [(sibling, 1), (own, 2)];
            minted.sort_by_key(|((_, counter), _)| *counter);
            for ((node, counter), seq) in minted {
                state.mint(actor(node), counter, &write(seq, Supersedes::Nothing)).unwrap();
            }
            let token = Token::of_write(&state, &RequestId { writer: 9, seq: 2 });
            state.mint(actor(6), 1, &write(3, token.into_supersedes())).unwrap();
            let live: Vec<u64> = state.live().iter().map(|(rid, _)| rid.seq).collect();
            assert_eq!(live, [1, 3], "{sibling:?} {own:?}");
        }
    }

    /// Otherwise a replica that never received the requests would evict one, possibly the token's own write.
    #[test]
    fn write_token_fits_the_superseded_set() {
        let writes = SUPERSEDED_MAX as u64 + 1;
        let own = RequestId { writer: 9, seq: writes };
        let token = Token::of_write(&state(writes), &own);
        assert_eq!(token.rids.len(), SUPERSEDED_MAX);
        assert!(token.rids.contains(&own.hash64()));
    }

    #[test]
    fn token_matches_golden_text_and_opens_with_an_older_mac_key() {
        for (token, golden) in [(Token { clocks: None, ..token() }, GOLDEN), (token(), GOLDEN_NEWEST)] {
            let text = token.seal(&SECRET, KEYSPACE, &key("k"));
            assert_eq!(text, golden);
            assert_eq!(Token::open(&text, &[[1; 32], SECRET], KEYSPACE, &key("k")), Ok(token));
        }
    }

    const GOLDEN_NEWEST: &str =
        "AgEDAwMDAwMDAwMDAwMDAwMDBQAAAAAAAAACAgNgMCXkLt6hlcvK0QFhE7QCAAAAAAAAAAJGEa997L5sf1hrUNWI1Da8";
    const GOLDEN: &str = "AQEDAwMDAwMDAwMDAwMDAwMDBQAAAAAAAAACAgNgMCXkLt6hlcvK0QFhE7STWVV9A6STtngVhNoQxtzG";

    #[test]
    fn token_is_bound_to_its_key_keyspace_and_cluster() {
        let text = token().seal(&SECRET, KEYSPACE, &key("k"));
        for (keys, keyspace, key) in [
            (vec![SECRET], KEYSPACE, key("kk")),
            (vec![SECRET], KeyspaceId(2), key("k")),
            (vec![[8; 32]], KEYSPACE, key("k")),
            (vec![], KEYSPACE, key("k")),
        ] {
            assert_eq!(Token::open(&text, &keys, keyspace, &key), Err(BadToken::Forged));
        }
    }

    #[test]
    fn an_altered_token_is_refused() {
        let text = token().seal(&SECRET, KEYSPACE, &key("k"));
        for at in 0..text.len() {
            let mut altered = text.clone().into_bytes();
            altered[at] = if altered[at] == b'A' { b'B' } else { b'A' };
            let altered = String::from_utf8(altered).unwrap();
            assert!(Token::open(&altered, &[SECRET], KEYSPACE, &key("k")).is_err(), "byte {at}");
            assert!(Token::open(&text[..at], &[SECRET], KEYSPACE, &key("k")).is_err(), "truncated at {at}");
        }
        let open = |text: &str| Token::open(text, &[SECRET], KEYSPACE, &key("k"));
        assert_eq!(open(""), Err(BadToken::Malformed));
        assert_eq!(open("no token!"), Err(BadToken::Malformed));
        assert_eq!(open(&(text.clone() + "=")), Err(BadToken::Malformed));
        assert_eq!(open(&"A".repeat(TOKEN_TEXT_BYTES_MAX + 4)), Err(BadToken::Malformed));
        assert_eq!(open("BQAA"), Err(BadToken::UnknownVersion(5)));
    }
}
