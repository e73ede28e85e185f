//! The memory, CPU time and threads of the node's process, for `INFO` and the metrics.

use std::fs;

/// The unit of CPU times in `/proc`, which does not depend on the kernel's timer frequency.
const TICKS_PER_SECOND: f64 = 100.0;
/// The fields of `/proc/self/stat` between the program's name and its user time.
const FIELDS_BEFORE_TIMES: usize = 11;

/// The resources that the process uses.
pub struct Usage {
    /// Its resident memory.
    pub resident_kib: u64,
    /// The highest resident memory so far.
    pub peak_kib: u64,
    /// The size of its address space.
    pub virtual_kib: u64,
    /// The number of its threads.
    pub threads: u64,
    /// Its CPU time outside the kernel.
    pub user_seconds: f64,
    /// Its CPU time in the kernel.
    pub system_seconds: f64,
}

impl Usage {
    /// `None` on a system without `/proc`.
    pub fn read() -> Option<Usage> {
        Usage::parse(
            &fs::read_to_string("/proc/self/status").ok()?,
            &fs::read_to_string("/proc/self/stat").ok()?,
        )
    }

    fn parse(status: &str, stat: &str) -> Option<Usage> {
        let field = |name| {
            status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
        };
        let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(FIELDS_BEFORE_TIMES);
        let mut seconds = || Some(times.next()?.parse::<f64>().ok()? / TICKS_PER_SECOND);
        Some(Usage {
            resident_kib: field("VmRSS:")?,
            peak_kib: field("VmHWM:")?,
            virtual_kib: field("VmSize:")?,
            threads: field("Threads:")?,
            user_seconds: seconds()?,
            system_seconds: seconds()?,
        })
    }

    /// The fields of the section `Memory`. The allocator keeps no statistics, so all are resident memory.
    pub(crate) fn memory_fields(&self) -> String {
        let sizes = [
            ("used_memory", self.resident_kib),
            ("used_memory_rss", self.resident_kib),
            ("used_memory_peak", self.peak_kib),
        ];
        sizes
            .map(|(name, kib)| format!("{name}:{} {name}_human:{:.2}M", kib << 10, kib as f64 / 1024.0))
            .join(" ")
    }

    pub(crate) fn cpu_fields(&self) -> String {
        format!("used_cpu_sys:{:.6} used_cpu_user:{:.6}", self.system_seconds, self.user_seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::Usage;

    #[test]
    fn usage_is_found_whatever_the_program_is_named() {
        let stat = "7 (an) ser) S 1 7 7 0 -1 4194560 90 0 3 0 250 125 0 0 20 0";
        let status = "VmSize:\t 9000 kB\nVmHWM:\t 3072 kB\nVmRSS:\t 1536 kB\nThreads:\t12\n";
        let usage = Usage::parse(status, stat).unwrap();
        assert_eq!((usage.virtual_kib, usage.threads), (9000, 12));
        assert_eq!(usage.cpu_fields(), "used_cpu_sys:1.250000 used_cpu_user:2.500000");
        assert!(usage.memory_fields().starts_with("used_memory:1572864 used_memory_human:1.50M "));
        assert!(usage.memory_fields().ends_with(" used_memory_peak_human:3.00M"));
        assert!(Usage::parse("", stat).is_none());
    }
}
