//! Authenticates a token's content, and encodes it as text. The [parent module](super) has the format.

use super::BadToken;
use crate::id::KeyspaceId;
use crate::key::Key;
use alloc::string::String;
use alloc::vec::Vec;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

pub(super) const MAC_BYTES: usize = 16;
/// The version, the keyspace and the key's length.
const HEADER_BYTES: usize = 1 + 4 + 4;

/// The input of a token's MAC. It is one buffer, since one call is cheaper than a hasher's updates.
pub(super) struct MacInput {
    bytes: Vec<u8>,
    version: u8,
    content_start: usize,
}

impl MacInput {
    /// Starts with an empty content, and with room for `content_bytes`.
    #[inline]
    pub fn new(version: u8, keyspace: KeyspaceId, key: &Key, content_bytes: usize) -> MacInput {
        let key = key.as_bytes();
        // A key has at most 16 KiB, so its length fits.
        let key_length = u32::try_from(key.len()).unwrap_or(u32::MAX);
        let content_start = HEADER_BYTES + key.len();
        let mut bytes = Vec::with_capacity(content_start + content_bytes + MAC_BYTES);
        bytes.push(version);
        bytes.extend_from_slice(&keyspace.0.to_le_bytes());
        bytes.extend_from_slice(&key_length.to_le_bytes());
        bytes.extend_from_slice(key);
        MacInput { bytes, version, content_start }
    }

    /// Starts with its whole content.
    pub fn of(version: u8, keyspace: KeyspaceId, key: &Key, content: &[u8]) -> MacInput {
        let mut input = MacInput::new(version, keyspace, key, content.len());
        input.bytes.extend_from_slice(content);
        input
    }

    /// Decodes a token's text, and verifies it with any of `mac_keys`.
    pub fn open(
        text: &str,
        mac_keys: &[[u8; 32]],
        keyspace: KeyspaceId,
        key: &Key,
        versions: &[u8],
    ) -> Result<MacInput, BadToken> {
        let MacInput { mut bytes, content_start, .. } = MacInput::new(0, keyspace, key, text.len());
        URL_SAFE_NO_PAD.decode_vec(text, &mut bytes).map_err(|_| BadToken::Malformed)?;
        let version = *bytes.get(content_start).ok_or(BadToken::Malformed)?;
        if !versions.contains(&version) {
            return Err(BadToken::UnknownVersion(version));
        }
        bytes.swap(0, content_start);
        bytes.remove(content_start);
        let sealed = bytes.get(content_start..).and_then(<[u8]>::last_chunk);
        let sealed: [u8; MAC_BYTES] = *sealed.ok_or(BadToken::Malformed)?;
        bytes.truncate(bytes.len() - MAC_BYTES);
        let input = MacInput { bytes, version, content_start };
        let is_ours = mac_keys.iter().any(|mac_key| same_mac(&input.mac(mac_key), &sealed));
        if is_ours { Ok(input) } else { Err(BadToken::Forged) }
    }

    pub fn version(&self) -> u8 {
        self.version
    }

    pub fn content(&self) -> &[u8] {
        self.bytes.get(self.content_start..).unwrap_or_default()
    }

    /// The buffer to which the content is appended.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// The token's text.
    #[inline]
    pub fn seal(mut self, mac_key: &[u8; 32]) -> String {
        let mac = self.mac(mac_key);
        self.bytes.extend_from_slice(&mac);
        // The version takes the place of the last byte before the content.
        let token_start = self.content_start - 1;
        self.bytes.swap(0, token_start);
        URL_SAFE_NO_PAD.encode(self.bytes.get(token_start..).unwrap_or_default())
    }

    fn mac(&self, mac_key: &[u8; 32]) -> [u8; MAC_BYTES] {
        let hash = blake3::keyed_hash(mac_key, &self.bytes);
        *hash.as_bytes().first_chunk().unwrap_or_else(|| unreachable!("a hash is longer than a MAC"))
    }
}

/// Compares in constant time.
fn same_mac(a: &[u8; MAC_BYTES], b: &[u8; MAC_BYTES]) -> bool {
    let differences = a.iter().zip(b).fold(0, |seen, (a, b)| core::hint::black_box(seen | (a ^ b)));
    differences == 0
}
