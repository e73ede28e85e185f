//! Finds the cgroups that limit this process, for cgroup v1 and v2.
//!
//! A cgroup's limit also applies to its descendants, so every level up to the root counts.

use std::fs::read_to_string;
use std::path::{Component, Path, PathBuf};

/// The directories that may hold the limits of a controller, such as `memory`. In a container a path may be
/// the host's, and not exist. `root` is the file system root, which tests replace.
pub(super) fn directories(root: &Path, controller: &str) -> Vec<PathBuf> {
    let mounted = root.join("sys/fs/cgroup");
    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mut directories = Vec::new();
    for line in groups.lines() {
        // The format is `ID:CONTROLLERS:PATH`; cgroup v2 lists no controllers.
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let hierarchy = match controllers {
            "" => mounted.clone(),
            _ if controllers.split(',').any(|listed| listed == controller) => mounted.join(controller),
            _ => continue,
        };
        let is_normal = |part: &Component<'_>| matches!(part, Component::Normal(_));
        let group: PathBuf = Path::new(path).components().filter(is_normal).collect();
        directories.extend(group.ancestors().map(|level| hierarchy.join(level)));
    }
    directories
}

/// A file system root with these files.
#[cfg(test)]
pub(super) fn root_with<'a>(files: impl IntoIterator<Item = &'a (&'a str, &'a str)>) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    root
}
