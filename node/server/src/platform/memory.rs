//! Finds the memory available to this process: the lowest cgroup limit, or the machine's total.
//!
//! A cgroup's limit also applies to its descendants, so every level up to the root is checked, for cgroup v1
//! and v2.

use std::fs::read_to_string;
use std::iter::successors;
use std::path::{Component, Path, PathBuf};

/// Assumed on a system without `/proc`.
const UNKNOWN_BYTES: u64 = 4 << 30;

/// The memory available to this process.
pub(crate) fn available_memory_bytes() -> u64 {
    available_bytes(Path::new("/"))
}

/// `root` is the file system root, which tests replace.
fn available_bytes(root: &Path) -> u64 {
    let meminfo = read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    limits(root).into_iter().chain(machine_bytes(&meminfo)).min().unwrap_or(UNKNOWN_BYTES)
}

fn machine_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok().map(|kib| kib << 10)
}

/// The limits of all cgroups of this process. An unlimited one reports `max` or a huge number.
fn limits(root: &Path) -> Vec<u64> {
    let mounted = root.join("sys/fs/cgroup");
    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let mut limits = Vec::new();
    for line in groups.lines() {
        // The format is `ID:CONTROLLERS:PATH`; cgroup v2 lists no controllers.
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (hierarchy, files): (PathBuf, &[&str]) = match controllers {
            "" => (mounted.clone(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|controller| controller == "memory") => {
                (mounted.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        for level in levels(path) {
            let read = |file: &&str| read_to_string(hierarchy.join(&level).join(file)).ok();
            limits.extend(files.iter().filter_map(read).filter_map(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits
}

/// A cgroup and its ancestors, relative to the root. In a container the path may be the host's, and not
/// exist.
fn levels(path: &str) -> Vec<PathBuf> {
    let normal = |part: &Component<'_>| matches!(part, Component::Normal(_));
    let group: PathBuf = Path::new(path).components().filter(normal).collect();
    successors(Some(group.as_path()), |level| level.parent()).map(Path::to_path_buf).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{create_dir_all, write};

    const MACHINE: u64 = 64 << 30;

    /// The available memory on a system with these files.
    fn available(files: &[(&str, &str)]) -> u64 {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [("proc/meminfo", "MemFree: 1 kB\nMemTotal:   67108864 kB\n")].iter().chain(files)
        {
            let path = root.path().join(path);
            create_dir_all(path.parent().unwrap()).unwrap();
            write(path, text).unwrap();
        }
        available_bytes(root.path())
    }

    #[test]
    fn system_without_proc_gets_the_assumed_size() {
        assert_eq!(available_bytes(tempfile::tempdir().unwrap().path()), UNKNOWN_BYTES);
    }

    #[test]
    fn lowest_limit_of_all_levels_applies() {
        let service = ("proc/self/cgroup", "0::/system.slice/anser.service\n");
        let slice = "sys/fs/cgroup/system.slice/memory.max";
        let own = "sys/fs/cgroup/system.slice/anser.service/memory.max";
        assert_eq!(available(&[]), MACHINE);
        assert_eq!(available(&[service, (own, "max\n")]), MACHINE);
        assert_eq!(available(&[service, (own, "17179869184\n"), (slice, "max\n")]), 16 << 30);
        assert_eq!(available(&[service, (own, "17179869184\n"), (slice, "1073741824\n")]), 1 << 30);
        let high = "sys/fs/cgroup/system.slice/anser.service/memory.high";
        assert_eq!(available(&[service, (own, "max\n"), (high, "1073741824\n")]), 1 << 30);
    }

    #[test]
    fn container_limit_is_read_from_its_cgroup_root() {
        let limit = ("sys/fs/cgroup/memory.max", "2147483648\n");
        for path in ["0::/\n", "0::/docker/0123\n", "0::/../../elsewhere\n", "0::/inside\n"] {
            assert_eq!(available(&[("proc/self/cgroup", path), limit]), 2 << 30, "{path}");
        }
    }

    #[test]
    fn cgroup_v1_uses_the_memory_hierarchy() {
        let groups = ("proc/self/cgroup", "5:cpu,cpuacct:/a\n4:memory:/a/b\n0::/a\n");
        let unlimited = ("sys/fs/cgroup/memory/a/b/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(available(&[groups, unlimited]), MACHINE);
        let limit = ("sys/fs/cgroup/memory/a/memory.limit_in_bytes", "1073741824\n");
        assert_eq!(available(&[groups, unlimited, limit]), 1 << 30);
    }
}
