//! The memory, CPU time and threads of the node's process, for `INFO` and the metrics.

/// The resources that the process uses.
pub struct ProcessUsage {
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

impl ProcessUsage {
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
    use super::ProcessUsage;

    #[test]
    fn fields_have_the_units_of_redis() {
        let usage = ProcessUsage {
            resident_kib: 1536,
            peak_kib: 3072,
            virtual_kib: 9000,
            threads: 12,
            user_seconds: 2.5,
            system_seconds: 1.25,
        };
        assert_eq!(usage.cpu_fields(), "used_cpu_sys:1.250000 used_cpu_user:2.500000");
        assert!(usage.memory_fields().starts_with("used_memory:1572864 used_memory_human:1.50M "));
        assert!(usage.memory_fields().ends_with(" used_memory_peak_human:3.00M"));
    }
}
