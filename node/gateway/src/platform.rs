//! Reads the process's use of resources from Linux's `/proc`. Other systems report none, and `INFO` and the
//! metrics then leave those values out.

use crate::process::ProcessUsage;
use std::fs;
use std::path::Path;

/// The unit of CPU times in `/proc`, which does not depend on the kernel's timer frequency.
const TICKS_PER_SECOND: f64 = 100.0;
/// The fields of `/proc/self/stat` between the program's name and its user time.
const FIELDS_BEFORE_TIMES: usize = 11;

/// The resources that this process uses. `None` on a system without `/proc`.
pub fn usage() -> Option<ProcessUsage> {
    usage_in(Path::new("/proc/self"))
}

fn usage_in(directory: &Path) -> Option<ProcessUsage> {
    let status = fs::read_to_string(directory.join("status")).ok()?;
    let stat = fs::read_to_string(directory.join("stat")).ok()?;
    let field = |name| {
        status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
    };
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(FIELDS_BEFORE_TIMES);
    let mut seconds = || Some(times.next()?.parse::<f64>().ok()? / TICKS_PER_SECOND);
    Some(ProcessUsage {
        resident_kib: field("VmRSS:")?,
        peak_kib: field("VmHWM:")?,
        virtual_kib: field("VmSize:")?,
        threads: field("Threads:")?,
        user_seconds: seconds()?,
        system_seconds: seconds()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_found_whatever_the_program_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| fs::write(directory.path().join(file), text).unwrap();
        write("stat", "7 (an) ser) S 1 7 7 0 -1 4194560 90 0 3 0 250 125 0 0 20 0");
        write("status", "VmSize:\t 9000 kB\nVmHWM:\t 3072 kB\nVmRSS:\t 1536 kB\nThreads:\t12\n");
        let usage = usage_in(directory.path()).unwrap();
        assert_eq!([usage.resident_kib, usage.peak_kib, usage.virtual_kib], [1536, 3072, 9000]);
        assert_eq!(usage.threads, 12);
        assert_eq!([usage.user_seconds, usage.system_seconds], [2.5, 1.25]);
        write("status", "");
        assert!(usage_in(directory.path()).is_none());
    }

    #[test]
    fn system_without_proc_reports_nothing() {
        assert!(usage_in(&tempfile::tempdir().unwrap().path().join("absent")).is_none());
    }
}
