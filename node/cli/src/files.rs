//! Writes certificates, keys and configuration files atomically and durably.
//!
//! Invariant: whoever could read a file can read its replacement, whatever the writer's user and umask. A
//! symbolic link stays, and its target is replaced.

mod access;

use access::FileAccess;
use anser_quic::PemPair;
use anyhow::{Context, Result, ensure};
use std::fs::{self, File, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// The mode of a file that only its owner can use.
const PRIVATE_MODE: u32 = 0o600;
const OWNER_AND_GROUP: u32 = 0o770;
const OTHERS_WRITE: u32 = 0o002;

/// Writes a certificate, and its private key with mode 0600. Never overwrites a key.
pub fn write_pair(pair: &PemPair, cert: &Path, key: &Path) -> Result<()> {
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create_new(true).mode(PRIVATE_MODE).open(key);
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
/// failure. The mode of a new file follows the umask.
pub fn replace(path: &Path, content: &[u8]) -> Result<()> {
    replace_as(path, content, Policy { new_mode: 0o666, kept_mode: 0o777, owner: None })
}

/// Like [`replace`], but only its owner can read a new file. `owner` is a user ID and a group ID, and also
/// applies to an existing file.
pub fn replace_private(path: &Path, content: &[u8], owner: Option<(u32, u32)>) -> Result<()> {
    replace_as(path, content, Policy { new_mode: PRIVATE_MODE, kept_mode: 0o777, owner })
}

/// Like [`replace_private`], but an existing file loses the permissions of other users. It may be an empty
/// placeholder, whose mode was not chosen for secrets.
pub fn replace_secret(path: &Path, content: &[u8]) -> Result<()> {
    check_not_planted(path).with_context(|| format!("cannot write {}", path.display()))?;
    replace_as(path, content, Policy { new_mode: PRIVATE_MODE, kept_mode: OWNER_AND_GROUP, owner: None })
}

/// Gives a new, private file the access that [`replace_secret`] would keep of the file at `path`.
pub fn copy_secret_access(path: &Path, new: &File) -> Result<()> {
    check_not_planted(path)?;
    FileAccess::of(path)?.map_or(Ok(()), |old| old.limited_to(OWNER_AND_GROUP).give_to(new, None))
}

/// In a directory like `/tmp`, any user could create the file in advance, to become the owner of a secret.
fn check_not_planted(path: &Path) -> Result<()> {
    let Ok(file) = fs::symlink_metadata(path) else { return Ok(()) };
    let is_shared = fs::metadata(directory_of(path))?.mode() & OTHERS_WRITE != 0;
    ensure!(
        !is_shared || is_trusted(file.uid()),
        "it belongs to user {} in a directory that every user can write to; delete it, or use another directory",
        file.uid()
    );
    Ok(())
}

fn is_trusted(user: u32) -> bool {
    user == 0 || user == rustix::process::geteuid().as_raw()
}

/// The directory that contains a file.
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Who may use a file after it has been written.
#[derive(Clone, Copy)]
struct Policy {
    /// The mode of a file that did not exist, before the umask.
    new_mode: u32,
    /// The bits that are kept of an existing file's mode.
    kept_mode: u32,
    /// The user and group; `None` keeps those of an existing file.
    owner: Option<(u32, u32)>,
}

fn replace_as(path: &Path, content: &[u8], policy: Policy) -> Result<()> {
    let written = follow_link(path).and_then(|target| write_and_rename(&target, content, policy));
    written.with_context(|| format!("cannot write {}", path.display()))
}

fn write_and_rename(path: &Path, content: &[u8], policy: Policy) -> Result<()> {
    let directory = directory_of(path);
    let old = FileAccess::of(path)?;
    let mode = Permissions::from_mode(if old.is_some() { PRIVATE_MODE } else { policy.new_mode });
    let mut new = tempfile::Builder::new().prefix(".anser-").permissions(mode).tempfile_in(directory)?;
    if let Some(old) = old {
        old.limited_to(policy.kept_mode).give_to(new.as_file(), policy.owner)?;
    } else if let Some((user, group)) = policy.owner {
        fchown(&new, Some(user), Some(group)).context("cannot set its owner")?;
    }
    new.write_all(content)?;
    new.as_file().sync_all()?;
    new.persist(path).map_err(|failed| failed.error)?;
    Ok(File::open(directory)?.sync_all()?)
}

/// The file that a symbolic link leads to, or else the path itself.
fn follow_link(path: &Path) -> Result<PathBuf> {
    let link = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_symlink);
    let Some((link, target)) = link.zip(fs::metadata(path).ok()) else { return Ok(path.to_owned()) };
    ensure!(target.is_file(), "it is not a regular file");
    // Root renews files in the volumes of nodes, whose user must not be able to redirect that to another
    // file.
    ensure!(
        is_trusted(link.uid()) || link.uid() == target.uid(),
        "it is a symbolic link of user {} to a file of another user; replace the link with a file",
        link.uid()
    );
    Ok(path.canonicalize()?)
}

#[cfg(test)]
mod tests;
