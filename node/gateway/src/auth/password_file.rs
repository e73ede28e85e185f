//! The password file: one line per client, `NAME:pbkdf2-sha256:ITERATIONS:SALT:HASH`, with the salt and hash
//! in Base64. Empty lines and lines that start with `#` are ignored.
//!
//! Invariant: errors never quote a line, which might hold a password that was entered by mistake.

use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, general_purpose};
use ring::hmac;
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

/// The length of the longest password, in bytes.
pub const PASSWORD_BYTES_MAX: usize = 512;

const SCHEME: &str = "pbkdf2-sha256";
/// The work factor of new hashes: about 0.1 s of one core.
const ITERATIONS_NEW: NonZeroU32 = NonZeroU32::new(600_000).unwrap();
const ITERATIONS: RangeInclusive<u32> = 1_000..=10_000_000;
const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    general_purpose::NO_PAD.with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A salted, slow hash of a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordHash {
    iterations: NonZeroU32,
    salt: [u8; SALT_BYTES],
    hash: [u8; HASH_BYTES],
}

impl PasswordHash {
    /// Hashes a password with a random salt. Slow.
    pub fn new(password: &[u8]) -> Result<PasswordHash, getrandom::Error> {
        let mut salt = [0; SALT_BYTES];
        getrandom::fill(&mut salt)?;
        Ok(PasswordHash::derive(password, salt, ITERATIONS_NEW))
    }

    pub(crate) fn derive(password: &[u8], salt: [u8; SALT_BYTES], iterations: NonZeroU32) -> PasswordHash {
        let mut hash = [0; HASH_BYTES];
        pbkdf2::derive(PBKDF2_HMAC_SHA256, iterations, &salt, password, &mut hash);
        PasswordHash { iterations, salt, hash }
    }

    /// Whether this is the hash of `password`. Slow; the comparison takes constant time.
    pub fn matches(&self, password: &[u8]) -> bool {
        pbkdf2::verify(PBKDF2_HMAC_SHA256, self.iterations, &self.salt, password, &self.hash).is_ok()
    }

    /// Like [`Self::matches`], for a password of which only its HMAC key is left. That is all that PBKDF2
    /// uses (RFC 8018, section 5.2), but `ring` takes no key. Not for logins: the comparison's time varies.
    pub(super) fn matches_key(&self, password: &hmac::Key) -> bool {
        let mut hash = [0; HASH_BYTES];
        let mut round = hmac::sign(password, &[&self.salt[..], &1_u32.to_be_bytes()].concat());
        for _ in 0..self.iterations.get() {
            hash.iter_mut().zip(round.as_ref()).for_each(|(byte, other)| *byte ^= other);
            round = hmac::sign(password, round.as_ref());
        }
        hash == self.hash
    }

    fn parse(text: &str) -> Option<PasswordHash> {
        let fields: Vec<&str> = text.split(':').map(str::trim).collect();
        let [SCHEME, iterations, salt, hash] = fields.as_slice() else { return None };
        Some(PasswordHash {
            iterations: iterations
                .parse()
                .ok()
                .filter(|count: &NonZeroU32| ITERATIONS.contains(&count.get()))?,
            salt: BASE64.decode(salt).ok()?.try_into().ok()?,
            hash: BASE64.decode(hash).ok()?.try_into().ok()?,
        })
    }
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}:{}:{}:{}", self.iterations, BASE64.encode(self.salt), BASE64.encode(self.hash))
    }
}

/// The lines of a password file. Comments survive a change.
#[derive(Clone, Debug, Default)]
pub struct PasswordFile {
    /// Each line's text, and its client's name unless it is a comment.
    lines: Vec<(String, Option<String>)>,
    hashes: BTreeMap<String, PasswordHash>,
}

/// An invalid line of a password file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct BadPasswordFile {
    line: usize,
    why: &'static str,
}

impl PasswordFile {
    /// Parses a file's content.
    pub fn parse(content: &[u8]) -> Result<PasswordFile, BadPasswordFile> {
        if content.starts_with(b"\xff\xfe") || content.starts_with(b"\xfe\xff") || content.contains(&0) {
            return Err(BadPasswordFile { line: 1, why: "the file is binary or UTF-16; save it as UTF-8" });
        }
        let text = String::from_utf8_lossy(content).replace("\r\n", "\n").replace('\r', "\n");
        let mut file = PasswordFile::default();
        for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
            let name = file.parse_line(line.trim()).map_err(|why| BadPasswordFile { line: number, why })?;
            file.lines.push((line.to_owned(), name));
        }
        Ok(file)
    }

    /// Adds a line's hash, and returns its name.
    fn parse_line(&mut self, line: &str) -> Result<Option<String>, &'static str> {
        if line.is_empty() || line.starts_with('#') {
            return Ok(None);
        }
        let entry =
            line.split_once(':').and_then(|(name, hash)| Some((name.trim(), PasswordHash::parse(hash)?)));
        let (name, hash) = entry.ok_or(
            "expected NAME:pbkdf2-sha256:ITERATIONS:SALT:HASH; remove the line, and use `anser password add`",
        )?;
        if !anser_quic::is_name(name) {
            return Err("a name has 1 to 63 of the characters a-z, 0-9 and -");
        }
        if self.hashes.insert(name.to_owned(), hash).is_some() {
            return Err("an earlier line has the same name; remove one of them");
        }
        Ok(Some(name.to_owned()))
    }

    /// The names and their hashes, sorted by name.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &PasswordHash)> {
        self.hashes.iter().map(|(name, hash)| (name.as_str(), hash))
    }

    /// The hash of a name's password.
    pub fn get(&self, name: &str) -> Option<&PasswordHash> {
        self.hashes.get(name)
    }

    /// Sets the password of a valid name. Returns whether it replaced one.
    pub fn set(&mut self, name: &str, hash: PasswordHash) -> bool {
        let line = format!("{name}:{hash}");
        match self.lines.iter_mut().find(|(_, other)| other.as_deref() == Some(name)) {
            Some((text, _)) => *text = line,
            None => self.lines.push((line, Some(name.to_owned()))),
        }
        self.hashes.insert(name.to_owned(), hash).is_some()
    }

    /// Removes a name. Returns whether it had a password.
    pub fn remove(&mut self, name: &str) -> bool {
        self.lines.retain(|(_, other)| other.as_deref() != Some(name));
        self.hashes.remove(name).is_some()
    }

    /// A hash that no password matches, and that is as slow to verify as the file's slowest.
    pub(super) fn decoy(&self) -> PasswordHash {
        let iterations = self.hashes.values().map(|hash| hash.iterations).max().unwrap_or(ITERATIONS_NEW);
        PasswordHash { iterations, salt: [0; SALT_BYTES], hash: [0; HASH_BYTES] }
    }
}

impl fmt::Display for PasswordFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|(line, _)| writeln!(f, "{line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The password `correct horse`, hashed by Python's `hashlib`.
    const GOLDEN: &str =
        "app:pbkdf2-sha256:1000:BwcHBwcHBwcHBwcHBwcHBw:lLu1x8yQ+9F37oWlWw2YJ65sMsryuLyI1rCNJ7E9B8Q";

    #[test]
    fn hash_has_its_golden_text_and_matches_only_its_password() {
        let hash = PasswordHash::derive(b"correct horse", [7; SALT_BYTES], NonZeroU32::new(1000).unwrap());
        assert_eq!(format!("app:{hash}"), GOLDEN);
        assert!(hash.matches(b"correct horse"));
        assert!(!hash.matches(b"correct horsf") && !hash.matches(b""));
        let matches_key = |password: &[u8]| hash.matches_key(&hmac::Key::new(hmac::HMAC_SHA256, password));
        assert!(matches_key(b"correct horse") && !matches_key(b"correct horsf"));
    }

    #[test]
    fn change_keeps_comments_and_other_names() {
        let text = format!("\u{feff}# the shop\r\n {GOLDEN}= \r\n\r\n{}", GOLDEN.replace("app", "old"));
        let mut file = PasswordFile::parse(text.as_bytes()).unwrap();
        let hash = file.hashes["app"].clone();
        assert!(file.remove("old") && !file.remove("old"));
        assert!(file.set("app", hash.clone()) && !file.set("new", hash));
        assert_eq!(file.to_string(), format!("# the shop\n{GOLDEN}\n\n{}\n", GOLDEN.replace("app", "new")));
    }

    #[test]
    fn errors_name_the_line_without_quoting_it() {
        for (line, why) in [
            ("app:hunter2".to_owned(), "anser password add"),
            ("hunter2".to_owned(), "anser password add"),
            (GOLDEN.replace(":1000:", ":1:"), "anser password add"),
            (GOLDEN[..GOLDEN.len() - 4].to_owned(), "anser password add"),
            (GOLDEN.replace("app", "App"), "a-z"),
            (GOLDEN.to_owned(), "same name"),
        ] {
            let error =
                PasswordFile::parse(format!("{GOLDEN}\n{line}\n").as_bytes()).unwrap_err().to_string();
            assert!(
                error.starts_with("line 2: ") && error.contains(why) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[test]
    fn mutated_files_are_rejected_or_survive_a_round_trip() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2000 {
            let mut content = format!("# c\n{GOLDEN}\n").into_bytes();
            for _ in 0..random.usize(1..4) {
                let at = random.usize(..content.len());
                content[at] = if random.bool() { random.u8(..) } else { b":#\r\n "[random.usize(..5)] };
            }
            if let Ok(file) = PasswordFile::parse(&content) {
                assert_eq!(PasswordFile::parse(file.to_string().as_bytes()).unwrap().hashes, file.hashes);
            }
        }
    }
}
