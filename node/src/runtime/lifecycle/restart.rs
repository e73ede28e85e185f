//! Restarts the program with `exec`, which keeps its process ID, arguments and standard streams.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Returns only on failure.
pub(super) fn in_place() -> io::Error {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    Command::new("/proc/self/exe").arg0(name).args(args).exec()
}
