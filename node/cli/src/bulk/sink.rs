//! Writes a stream of bytes to a file or pipe on a thread of its own.
//!
//! A slow reader thus throttles the command, but never stalls the runtime and its connections. Unlike other
//! output, a closed pipe is an error here, because the receiver has an incomplete copy of the data.

use crate::failure::Failure;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use tokio::sync::{mpsc, oneshot};

/// Number of chunks that wait for the thread.
const QUEUED_CHUNKS_MAX: usize = 1;

/// The sending side of the writer thread.
pub(crate) struct OutputSink {
    chunks: mpsc::Sender<Vec<u8>>,
    outcome: oneshot::Receiver<io::Result<()>>,
    bytes: u64,
}

/// Standard output, without line buffering.
pub(crate) fn stdout() -> Result<File, Failure> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from).map_err(|error| write_failure(&error))
}

impl OutputSink {
    pub fn start(mut file: File) -> OutputSink {
        let (chunks, mut queue) = mpsc::channel::<Vec<u8>>(QUEUED_CHUNKS_MAX);
        let (report, outcome) = oneshot::channel();
        let mut write = move || {
            while let Some(chunk) = queue.blocking_recv() {
                file.write_all(&chunk)?;
            }
            // Some file systems report a full disk only now.
            if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
        };
        std::thread::spawn(move || report.send(write()));
        OutputSink { chunks, outcome, bytes: 0 }
    }

    /// Queues a chunk. The sink must not be used after an error.
    pub async fn write(&mut self, chunk: Vec<u8>) -> Result<(), Failure> {
        self.bytes += chunk.len() as u64;
        if chunk.is_empty() || self.chunks.send(chunk).await.is_ok() {
            return Ok(());
        }
        result_of(&mut self.outcome).await
    }

    /// Waits until everything is written and, in a regular file, durable. Returns the number of bytes.
    pub async fn finish(self) -> Result<u64, Failure> {
        let OutputSink { chunks, mut outcome, bytes } = self;
        drop(chunks);
        result_of(&mut outcome).await.map(|()| bytes)
    }
}

async fn result_of(outcome: &mut oneshot::Receiver<io::Result<()>>) -> Result<(), Failure> {
    let written = outcome.await.map_err(|_| Failure::bug("the writer thread panicked"))?;
    written.map_err(|error| write_failure(&error))
}

/// The failure for an I/O error on the output.
pub(crate) fn write_failure(error: &io::Error) -> Failure {
    Failure::usage(match error.kind() {
        ErrorKind::BrokenPipe => {
            "the pipe was closed before all data was written; check its reader".to_owned()
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
            format!("cannot write: {error}; free some space, or write to another disk")
        }
        _ => format!("cannot write: {error}"),
    })
}
