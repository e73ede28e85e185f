//! Reads the idle time of the CPUs that this process may use, and how often a quota has throttled it.
//!
//! Nothing is cached, since a container's CPUs and cgroups can change while it runs.

use super::cgroups;
use anser_disk::CpuCounters;
use std::fs::read_to_string;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

/// The unit of the times in `/proc/stat`.
const TICK_MS: u64 = 10;

/// `None` on a system without `/proc`.
pub(crate) fn cpu_counters() -> Option<CpuCounters> {
    counters_under(Path::new("/"))
}

/// `root` is the file system root, which tests replace.
fn counters_under(root: &Path) -> Option<CpuCounters> {
    let allowed = allowed_cpus(&read_to_string(root.join("proc/self/status")).ok()?)?;
    let stat = read_to_string(root.join("proc/stat")).ok()?;
    let mut counters = CpuCounters { throttled_periods: throttled_periods(root), ..CpuCounters::default() };
    for (cpu, idle) in stat.lines().filter_map(idle_time) {
        if allowed.iter().any(|range| range.contains(&cpu)) {
            counters.cpus += 1;
            counters.idle = counters.idle.saturating_add(idle);
        }
    }
    (counters.cpus > 0).then_some(counters)
}

/// Parses the line `Cpus_allowed_list: 0-3,8`.
fn allowed_cpus(status: &str) -> Option<Vec<RangeInclusive<u32>>> {
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    let parse = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    list.trim().split(',').map(parse).collect()
}

/// Parses the line `cpuN USER NICE SYSTEM IDLE IOWAIT …`. A CPU that waits for I/O is idle too.
fn idle_time(line: &str) -> Option<(u32, Duration)> {
    let mut fields = line.split_ascii_whitespace();
    let cpu = fields.next()?.strip_prefix("cpu")?.parse().ok()?;
    let idle: u64 = fields.nth(3)?.parse().ok()?;
    let iowait: u64 = fields.next()?.parse().ok()?;
    Some((cpu, Duration::from_millis(idle.saturating_add(iowait).saturating_mul(TICK_MS))))
}

fn throttled_periods(root: &Path) -> u64 {
    let read = |directory: &Path| -> Option<u64> {
        let stat = read_to_string(directory.join("cpu.stat")).ok()?;
        stat.lines().find_map(|line| line.strip_prefix("nr_throttled "))?.parse().ok()
    };
    let directories = cgroups::directories(root, "cpu");
    directories.iter().filter_map(|directory| read(directory)).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: (&str, &str) = (
        "proc/stat",
        "cpu  9 9 9 1500 15 9\ncpu0 9 9 9 100 1 9\ncpu1 9 9 9 200 2 9\ncpu2 9 9 9 400 4 9\n\
         cpu3 9 9 9 800 8 9\nintr 1 2 3 4 5 6\n",
    );
    const STATUS: (&str, &str) = ("proc/self/status", "Cpus_allowed:\tfd\nCpus_allowed_list:\t0,2-7\n");

    fn counters(files: &[(&str, &str)]) -> Option<CpuCounters> {
        counters_under(cgroups::root_with(files).path())
    }

    #[test]
    fn only_allowed_cpus_that_are_online_count() {
        let expected = CpuCounters { cpus: 3, idle: Duration::from_millis(13_130), throttled_periods: 0 };
        assert_eq!(counters(&[STAT, STATUS]), Some(expected));
        assert_eq!(counters(&[STAT, ("proc/self/status", "Cpus_allowed_list:\t9\n")]), None);
        assert_eq!(counters(&[]), None);
    }

    #[test]
    fn quotas_of_all_levels_count() {
        let own = ("sys/fs/cgroup/pod/node/cpu.stat", "nr_periods 90\nnr_throttled 3\n");
        let pod = ("sys/fs/cgroup/pod/cpu.stat", "nr_throttled 4\n");
        let version_1 = ("sys/fs/cgroup/cpu/cpu.stat", "nr_throttled 5\n");
        for (groups, expected) in [("0::/pod/node\n", 7), ("3:cpuset:/\n2:cpu,cpuacct:/docker/1\n", 5)] {
            let files = [STAT, STATUS, ("proc/self/cgroup", groups), own, pod, version_1];
            assert_eq!(counters(&files).unwrap().throttled_periods, expected);
        }
    }
}
