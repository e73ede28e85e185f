//! The client SDK: puts, gets and deletes over QUIC, straight to a replica, through nodes that fail.
//!
//! Keeps: an error never says *failed* of a write that may have been carried out; all attempts of a write carry one
//! request id, so a retry never makes a second version. `pursuit`, `route`, `attempt` and `error` decide and touch nothing;
//! `client`, `peer` and `clock` are the shell that reaches sockets and time. Deliberately absent: parsing of profile
//! files, resolving of conflicts, and caching of values.

pub mod access;
mod attempt;
mod bootstrap;
mod changes;
mod client;
mod clock;
mod differences;
mod disk_space;
mod error;
mod keeper;
pub mod keyspaces;
mod losses;
mod options;
mod peer;
mod plan;
mod profile;
mod pursuit;
mod renewal;
mod repair;
pub mod ring;
mod route;
mod runs;
mod view;

pub use anser_model::{Key, KeyspaceName, Level};
pub use anser_proto::client::{ClusterReply, ContextArg, GetReceipt, MemberView, PutReceipt, ShownVersion};
pub use anser_quic::{BadHostPort, HostPort, Unresolved};
pub use changes::RingError;
pub use client::{Client, Counts};
pub use differences::Differences;
pub use error::{Certainty, ClusterError, ConnectError, GetError, HostError, PutError, Tried};
pub use losses::Losses;
pub use options::{Found, GetOptions, PutOptions, TIMEOUT_DEFAULT, TIMEOUT_MAX, Written};
pub use plan::PlannedMember;
pub use profile::{HostProfile, Profile, ProfileError};
pub use repair::{Repair, RepairError};
