//! Other stores' programs: where they are, and running them.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A program that the variable names, or that is on the PATH. One that is named and not there is an error.
pub fn find(variable: &str, name: &str) -> Option<PathBuf> {
    if let Some(named) = std::env::var_os(variable) {
        let named = PathBuf::from(named);
        assert!(named.is_file(), "{variable} names no program: {}", named.display());
        // It is started in another folder.
        return Some(named.canonicalize().unwrap());
    }
    let directories = std::env::var_os("PATH")?;
    std::env::split_paths(&directories)
        .map(|directory| directory.join(name))
        .find(|program| program.is_file())
}

/// A running process. It ends when this is dropped.
pub struct Running {
    process: Child,
    log: PathBuf,
}

impl Running {
    /// Starts a program in a folder, and writes what it says to a log there.
    pub fn start(program: &Path, words: &[&str], directory: &Path) -> Running {
        let log = directory.join(format!("{}.log", program.file_name().unwrap().display()));
        let said = File::create(&log).unwrap();
        let mut command = Command::new(program);
        command.args(words).current_dir(directory).stdin(Stdio::null());
        command.stdout(said.try_clone().unwrap()).stderr(said);
        Running { process: command.spawn().unwrap(), log }
    }

    /// Its number.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Its data goes with the folder: nothing is to be saved. One that ended already needs no signal.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().rev().take(5).collect();
            for line in lines.iter().rev() {
                // A second panic would end this process before its other servers are.
                let _ = writeln!(std::io::stderr(), "{}: {line}", self.log.display());
            }
        }
    }
}
