//! Fallbacks without `/proc` and seccomp.

use std::process::{Child, Command};

/// The state of the whole process as a letter of `ps`, unless it has exited.
pub fn thread_states(pid: u32) -> Vec<char> {
    let output = Command::new("ps").args(["-o", "stat=", "-p", &pid.to_string()]).output().expect("ps runs");
    let state = String::from_utf8_lossy(&output.stdout).trim_start().chars().next();
    state.into_iter().filter(|state| *state != 'Z').collect()
}

/// Starts a program without the filters of the shipped unit.
pub fn spawn_confined(mut command: Command) -> Child {
    command.spawn().expect("the program starts")
}

/// Leaves the file in the page cache.
#[cfg(not(target_os = "linux"))]
pub fn evict_file(_file: &std::fs::File) {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SOON, Signal, signal, wait_for};

    #[test]
    fn states_follow_a_process_until_it_exits() {
        if Command::new("ps").output().is_err() {
            return eprintln!("skipped: ps is not installed");
        }
        let mut command = Command::new("sleep");
        command.arg("60");
        let mut child = spawn_confined(command);
        assert_eq!(thread_states(child.id()).len(), 1);
        signal(child.id(), Signal::STOP);
        assert_eq!(thread_states(child.id()), ['T']);
        child.kill().unwrap();
        wait_for("the zombie counts as exited", SOON, || thread_states(child.id()).is_empty());
        child.wait().unwrap();
    }
}
