//! Finds the input that has waited through a *stall*: a time in which the process did not run.
//!
//! Its client may have given up, and have written the same keys through another node. Executing the old
//! request would undo those writes.
//!
//! HTTP refuses all such input, since a proxy may keep its connection open, and its clients repeat a refused
//! request. A Redis worker exits on an error or a lost connection, and its library closes the connection when
//! it gives up. After a *brief* stall, the Redis gateway therefore serves the clients that are still
//! connected.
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

pub(crate) use detector::DEPARTURE_WAIT;
pub use detector::StallDetector;
pub use listen_queue::{Accepted, ListenQueue};
pub(crate) use sockets::{InputWatch, Sockets, WatchedSocket};
