//! Carries a file's owner, group, mode and POSIX access control list (ACL) over to its replacement.

use anyhow::{Context, Result, ensure};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

/// The extended attribute in which Linux keeps a file's ACL.
pub(super) const ACL: &str = "system.posix_acl_access";
/// The size limit of an extended attribute.
const ACL_BYTES_MAX: usize = 64 << 10;
const GROUP_READS: u32 = 0o040;
const OTHERS_READ: u32 = 0o004;

/// Who may use a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileAccess {
    user: u32,
    group: u32,
    mode: u32,
    acl: Option<Vec<u8>>,
}

impl FileAccess {
    /// `None` if the file does not exist.
    pub fn of(path: &Path) -> Result<Option<FileAccess>> {
        let metadata = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            result => result?,
        };
        ensure!(metadata.is_file(), "it is not a regular file");
        let mut buffer = vec![0; ACL_BYTES_MAX];
        // This fails if the file has no ACL, or its file system has none at all.
        let length = getxattr(path, ACL, buffer.as_mut_slice()).ok();
        let acl = length.and_then(|length| buffer.get(..length)).map(<[u8]>::to_vec);
        Ok(Some(FileAccess { user: metadata.uid(), group: metadata.gid(), mode: metadata.mode(), acl }))
    }

    /// Keeps only these bits of the mode.
    pub fn limited_to(self, mode: u32) -> FileAccess {
        FileAccess { mode: self.mode & mode, ..self }
    }

    /// Applies this to a new, private file. `owner` overrides the user and the group.
    ///
    /// The group changes before the mode, so that the writer's group never has access. The user changes last,
    /// since root in a container may be able to give a file away, but not to change it afterwards.
    pub fn give_to(&self, file: &File, owner: Option<(u32, u32)>) -> Result<()> {
        let (user, group) = owner.unwrap_or((self.user, self.group));
        let refused = || {
            format!("cannot give the new file to user {user} and group {group}; run as that user or as root")
        };
        let created = file.metadata()?;
        if created.gid() != group
            && let Err(error) = fchown(file, None, Some(group))
            && (owner.is_some() || self.needs_group())
        {
            return Err(error).with_context(refused);
        }
        match &self.acl {
            Some(acl) => fsetxattr(file, ACL, acl, XattrFlags::empty()).context("cannot copy its ACL")?,
            // The file may have inherited one from its directory. If not, this fails.
            None => _ = fremovexattr(file, ACL),
        }
        // Some file systems have one mode for all files, and refuse to set it.
        if file.metadata()?.mode() & 0o777 != self.mode {
            file.set_permissions(Permissions::from_mode(self.mode)).context("cannot copy its mode")?;
        }
        if created.uid() != user
            && let Err(error) = fchown(file, Some(user), None)
            && (owner.is_some() || self.needs_user())
        {
            return Err(error).with_context(refused);
        }
        Ok(())
    }

    /// Whether a different group would change who can read the file.
    fn needs_group(&self) -> bool {
        (self.mode & GROUP_READS == 0) != (self.mode & OTHERS_READ == 0)
    }

    /// Whether the user might be unable to read a file that belongs to someone else.
    fn needs_user(&self) -> bool {
        self.user != 0 && self.mode & OTHERS_READ == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprivileged_writer_may_take_a_file_over_only_if_its_readers_stay() {
        for (user, mode, needs_user, needs_group) in [
            (7400, 0o644, false, false),
            (7400, 0o640, true, true),
            (7400, 0o600, true, false),
            (0, 0o640, false, true),
            (0, 0o604, false, true),
        ] {
            let access = FileAccess { user, group: 7400, mode, acl: None };
            assert_eq!(access.needs_user(), needs_user, "{access:?}");
            assert_eq!(access.needs_group(), needs_group, "{access:?}");
        }
    }
}
