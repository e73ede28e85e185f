//! Finds the memory available to this process: the lowest cgroup limit, or the machine's total.

use super::cgroups;
use std::fs::read_to_string;
use std::path::Path;

/// Assumed on a system without `/proc`.
const UNKNOWN_BYTES: u64 = 4 << 30;
/// The files with a limit: two of cgroup v2, and one of v1.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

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
    let directories = cgroups::directories(root, "memory");
    let files = directories.iter().flat_map(|directory| LIMIT_FILES.map(|file| directory.join(file)));
    files.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: u64 = 64 << 30;

    /// The available memory on a system with these files.
    fn available(files: &[(&str, &str)]) -> u64 {
        let meminfo = [("proc/meminfo", "MemFree: 1 kB\nMemTotal:   67108864 kB\n")];
        available_bytes(cgroups::root_with(meminfo.iter().chain(files)).path())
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
