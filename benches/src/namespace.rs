//! A network namespace that stands for one data centre or zone.
//!
//! Invariant: it has no name and no route to the host. It disappears with its last process, so even a killed
//! benchmark leaves no network configuration behind.

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsFd;
use std::process::{Command, Stdio};

/// An open handle, which keeps the namespace alive.
pub struct Namespace(File);

/// Returns the thread to its previous namespace on drop.
#[must_use]
pub struct Entered(Namespace);

impl Drop for Entered {
    fn drop(&mut self) {
        self.0.move_thread();
    }
}

impl Namespace {
    /// Creates an empty namespace through `unshare(1)`, since the system call has no safe binding.
    pub fn create() -> io::Result<Namespace> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo && read -r _"]);
        let mut creator =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        // The empty line reports that the process is in its new namespace.
        let read = BufReader::new(creator.stdout.take().unwrap()).read_line(&mut String::new())?;
        let handle = match read {
            0 => Err(io::Error::other("`unshare --net` failed")),
            _ => File::open(format!("/proc/{}/ns/net", creator.id())),
        };
        // Closes its standard input, which ends it.
        creator.wait()?;
        handle.map(Namespace)
    }

    /// Runs `work` on a thread in this namespace. The sockets and processes that it creates stay there.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                self.move_thread();
                work()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Moves the calling thread, with all its tasks, into this namespace until the result is dropped.
    pub fn enter(&self) -> Entered {
        let previous = Namespace(File::open("/proc/thread-self/ns/net").unwrap());
        self.move_thread();
        Entered(previous)
    }

    fn move_thread(&self) {
        move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
    }

    /// Runs asynchronous `work` in this namespace.
    pub fn block_on<T: Send>(&self, work: impl AsyncFnOnce() -> T + Send) -> T {
        self.run(|| anser_testkit::block_on(work()))
    }

    /// Runs `ip(8)` with these space-separated arguments.
    pub fn ip(&self, arguments: &str) -> io::Result<()> {
        let output = self.run(|| Command::new("ip").args(arguments.split(' ')).output())?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("ip {arguments}: {}", String::from_utf8_lossy(&output.stderr).trim())))
    }
}
