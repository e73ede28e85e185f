//! Restarts the program with `exec`, which keeps its process ID, arguments and standard streams.

use crate::platform;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// Returns only on failure.
pub(super) fn in_place() -> io::Error {
    match platform::running_program() {
        Ok(program) => command(&program).exec(),
        Err(error) => error,
    }
}

/// Adds an environment variable, right after startup. It runs the program by its path, which keeps the name
/// of the process. Returns only on failure.
pub(super) fn with_variable(name: &str, value: &str) -> io::Error {
    match std::env::current_exe() {
        Ok(program) => command(&program).env(name, value).exec(),
        Err(error) => error,
    }
}

fn command(program: &Path) -> Command {
    let mut args = std::env::args_os();
    let mut command = Command::new(program);
    command.arg0(args.next().unwrap_or_default()).args(args);
    command
}
