//! The interface through which the conformance checks drive a disk.

use anser_machine::{DiskClient, DiskRequest, Feedback};

/// A disk under test, with its data directory. All requests come from the first generation of their actor.
pub trait DiskUnderTest: Sized {
    /// Submits a request.
    fn ask(&mut self, client: DiskClient, request: DiskRequest);
    /// Waits for the next reply to the given actor.
    fn answer(&mut self, client: DiskClient) -> Feedback;
    /// Completes all requests, shuts down cleanly, and reopens the directory.
    fn reopened(self) -> Self;
    /// Simulates a process kill and reopens the directory. Writes that were not yet durable may survive.
    fn killed(self) -> Self;
}
