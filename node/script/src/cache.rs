//! Scripts, and the cache that finds them by name.
//!
//! Invariant (I-335): no `EVAL` evicts a script of `SCRIPT LOAD`. Libraries send a script again after
//! `NOSCRIPT`, but cannot do so within a block, whose other commands still run.

use anser_resp::Frame;
use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::collections::HashMap;

/// Largest text of a script. Compilation cannot be interrupted, and takes quadratic time at worst.
pub const SOURCE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of cached scripts, for `SCRIPT LOAD` and for `EVAL` each.
pub const CACHED_MAX: usize = 2048;
/// Maximum size of all cached scripts, for `SCRIPT LOAD` and for `EVAL` each.
pub const CACHED_BYTES_MAX: usize = 16 << 20;

/// The flags of Redis that a first line such as `#!lua flags=no-writes` may have. Only the first has an
/// effect.
const FLAGS: [&str; 5] = ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// A script's text and name. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    sha: Bytes,
    /// The text without a `#!` line.
    pub(crate) body: Bytes,
    pub(crate) is_read_only: bool,
}

impl Script {
    pub(crate) fn new(source: &[u8]) -> Result<Script, Frame> {
        let mut script = Script {
            sha: sha1_hex(source).into(),
            body: Bytes::copy_from_slice(source),
            is_read_only: false,
        };
        if source.starts_with(b"#!") {
            let end = source
                .iter()
                .position(|byte| *byte == b'\n')
                .ok_or(Frame::error("ERR Invalid script shebang"))?;
            script.is_read_only =
                forbids_writes(&String::from_utf8_lossy(&script.body.split_to(end))).map_err(Frame::error)?;
        }
        Ok(script)
    }

    /// The SHA-1 digest of the text, in lower-case hexadecimal.
    pub fn sha(&self) -> Bytes {
        self.sha.clone()
    }
}

fn forbids_writes(shebang: &str) -> Result<bool, String> {
    let mut words = shebang.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    let mut is_read_only = false;
    for word in words {
        let flags =
            word.strip_prefix("flags=").ok_or_else(|| format!("ERR Unknown lua shebang option: {word}"))?;
        for flag in flags.split_terminator(',') {
            let index = FLAGS.iter().position(|known| *known == flag);
            is_read_only |=
                index.ok_or_else(|| format!("ERR Unexpected flag in script shebang: {flag}"))? == 0;
        }
    }
    Ok(is_read_only)
}

pub(crate) fn sha1_hex(bytes: &[u8]) -> String {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    let digits = digest.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// The cached scripts. Each is in only one of the two parts.
#[derive(Default)]
pub(crate) struct ScriptCache {
    loaded: RecentScripts,
    evaluated: RecentScripts,
}

impl ScriptCache {
    pub(crate) fn get(&mut self, sha: &[u8]) -> Option<Script> {
        self.loaded.get(sha).or_else(|| self.evaluated.get(sha))
    }

    /// Adds a script of `SCRIPT LOAD`.
    pub(crate) fn insert_loaded(&mut self, script: Script) {
        self.evaluated.remove(&script.sha);
        self.loaded.insert(script);
    }

    /// Adds a script of `EVAL`, unless it is loaded.
    pub(crate) fn insert_evaluated(&mut self, script: Script) {
        if self.loaded.get(&script.sha).is_none() {
            self.evaluated.insert(script);
        }
    }
}

/// Scripts within the limits of the cache. It evicts the least recently used one.
#[derive(Default)]
struct RecentScripts {
    /// Each script, with the value of `uses` at its last use.
    scripts: HashMap<Bytes, (Script, u64)>,
    uses: u64,
    bytes: usize,
}

impl RecentScripts {
    fn get(&mut self, sha: &[u8]) -> Option<Script> {
        let (script, last_use) = self.scripts.get_mut(sha)?;
        self.uses += 1;
        *last_use = self.uses;
        Some(script.clone())
    }

    fn insert(&mut self, script: Script) {
        self.remove(&script.sha);
        self.uses += 1;
        self.bytes += script.body.len();
        self.scripts.insert(script.sha(), (script, self.uses));
        while self.scripts.len() > CACHED_MAX || self.bytes > CACHED_BYTES_MAX {
            let Some((oldest, _)) = self.scripts.values().min_by_key(|(_, last_use)| *last_use) else {
                break;
            };
            self.remove(&oldest.sha());
        }
    }

    fn remove(&mut self, sha: &[u8]) {
        self.bytes -= self.scripts.remove(sha).map_or(0, |(script, _)| script.body.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_evicts_the_least_recently_used_script_by_count_and_by_size() {
        for (padding, capacity) in
            [(4, CACHED_MAX), (SOURCE_BYTES_MAX - 1, CACHED_BYTES_MAX / SOURCE_BYTES_MAX)]
        {
            let script = |index: usize| Script::new(format!("{index:padding$}").as_bytes()).unwrap();
            let mut cache = RecentScripts::default();
            (0..capacity).for_each(|index| cache.insert(script(index)));
            assert!(cache.get(&script(0).sha()).is_some());
            cache.insert(script(capacity));
            let is_cached = [0, 1, 2, capacity].map(|index| cache.get(&script(index).sha()).is_some());
            assert_eq!(is_cached, [true, false, true, true]);
        }
    }
}
