//! Writes certificates, keys and configuration files atomically and durably.

use anser_quic::PemPair;
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt, fchown};
use std::path::Path;

/// Writes a certificate, and its private key with mode 0600. Never overwrites a key.
pub fn write_pair(pair: &PemPair, cert: &Path, key: &Path) -> Result<()> {
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(key);
    let mut file = file.with_context(|| match key.exists() {
        true => format!(
            "{} already exists, and a key is never overwritten; use `anser certs renew` to renew its \
             certificate",
            key.display()
        ),
        false => format!("cannot create {}", key.display()),
    })?;
    let written = file.write_all(pair.key.as_bytes()).and_then(|()| file.sync_all());
    let written = written.with_context(|| format!("cannot write {}", key.display()));
    let made = written.and_then(|()| replace(cert, pair.certificate.as_bytes()));
    if made.is_err() {
        // A key without its certificate is useless, and would block the next attempt.
        let _ = fs::remove_file(key);
    }
    made
}

/// Replaces a file atomically and durably: readers see the old or the new content, even after a power
/// failure.
pub fn replace(path: &Path, content: &[u8]) -> Result<()> {
    replace_with(path, content, |beside| File::create(beside))
}

/// Like [`replace`], but only the file's owner can ever read it. `owner` is a user ID and a group ID.
pub fn replace_private(path: &Path, content: &[u8], owner: Option<(u32, u32)>) -> Result<()> {
    replace_with(path, content, |beside| {
        // A file left by an interrupted run may have another mode. If it stays, creation fails below.
        let _ = fs::remove_file(beside);
        let file = File::options().write(true).create_new(true).mode(0o600).open(beside)?;
        owner.map_or(Ok(()), |(user, group)| fchown(&file, Some(user), Some(group)))?;
        Ok(file)
    })
}

fn replace_with(path: &Path, content: &[u8], create: impl FnOnce(&Path) -> io::Result<File>) -> Result<()> {
    let beside = path.with_extension("new");
    create(&beside)
        .and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()))
        .with_context(|| format!("cannot write {}", beside.display()))?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::rename(&beside, path)
        .and_then(|()| File::open(dir)?.sync_all())
        .with_context(|| format!("cannot replace {}", path.display()))
}
