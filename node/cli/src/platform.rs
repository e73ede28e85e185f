//! The calls that only Linux has, and their fallbacks for development on other systems.

#[cfg(target_os = "linux")]
pub(crate) use linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use portable::*;

#[cfg(target_os = "linux")]
mod linux {
    use rustix::time::ClockId;

    /// A clock that no one sets, and that also runs while the machine is suspended.
    pub(crate) const UPTIME: ClockId = ClockId::Boottime;

    /// The bytes that identify this boot of the machine.
    pub(crate) fn boot_id() -> Option<Vec<u8>> {
        std::fs::read("/proc/sys/kernel/random/boot_id").ok()
    }

    /// Transparent huge pages quadruple the memory use of an idle node. Failing to disable them is otherwise
    /// harmless.
    pub(crate) fn disable_huge_pages() {
        let _ignored = rustix::thread::disable_transparent_huge_pages(true);
    }

    /// Whether the process ignores SIGHUP, as under `nohup`.
    pub(crate) fn ignores_hangup() -> bool {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .is_some_and(|signals| signals & 1 != 0)
    }
}

#[cfg(any(test, not(target_os = "linux")))]
mod portable {
    use rustix::time::ClockId;
    use std::process::Command;

    pub(crate) const UPTIME: ClockId = ClockId::Monotonic;

    /// Other systems have no common way to identify a boot.
    pub(crate) fn boot_id() -> Option<Vec<u8>> {
        None
    }

    /// Other systems have no such setting.
    pub(crate) fn disable_huge_pages() {}

    /// A child inherits ignored signals, so it survives its own SIGHUP only if this process would.
    pub(crate) fn ignores_hangup() -> bool {
        Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).status().is_ok_and(|status| status.success())
    }
}

#[cfg(test)]
mod tests {
    use super::portable;
    use std::process::Command;

    /// Tells the test that it runs as its own child, which ignores SIGHUP.
    const CHILD: &str = "HANGUP_IS_IGNORED";

    #[test]
    fn fallback_has_an_uptime_but_no_boot() {
        assert!(rustix::time::clock_gettime(portable::UPTIME).tv_sec > 0);
        assert_eq!(portable::boot_id(), None);
    }

    #[test]
    fn fallback_agrees_on_an_ignored_hangup() {
        portable::disable_huge_pages();
        assert_eq!(portable::ignores_hangup(), super::ignores_hangup());
        if std::env::var_os(CHILD).is_some() {
            return assert!(portable::ignores_hangup());
        }
        let mut child = Command::new("/bin/sh");
        child.args(["-c", r#"trap "" HUP; exec "$0" fallback_agrees_on_an_ignored_hangup"#]);
        let output = child.arg(std::env::current_exe().unwrap()).env(CHILD, "1").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    }
}
