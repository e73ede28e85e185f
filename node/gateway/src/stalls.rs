//! Finds the input that has waited through a *stall*: a time in which the process did not run.
//!
//! Its client has probably given up, and has written the same keys through another node. Executing the old
//! request would undo those writes. Not a check for a closed connection, since a proxy may keep it open.
//!
//! | module | part |
//! |---|---|
//! | `detector` | notices stalls, on any thread |
//! | `listen_queue` | finds the connections that waited to be accepted |
//! | `sockets` | finds the input that waited in an open connection |

mod detector;
mod listen_queue;
mod sockets;
#[cfg(test)]
mod tests;

pub use detector::StallDetector;
pub use listen_queue::{Accepted, ListenQueue};
pub(crate) use sockets::{InputWatch, Sockets, WatchedSocket};
