//! Writes certificates, keys and configuration files atomically and durably.

use anser_quic::PemPair;
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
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
    let beside = path.with_extension("new");
    File::create(&beside)
        .and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()))
        .with_context(|| format!("cannot write {}", beside.display()))?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::rename(&beside, path)
        .and_then(|()| File::open(dir)?.sync_all())
        .with_context(|| format!("cannot replace {}", path.display()))
}
