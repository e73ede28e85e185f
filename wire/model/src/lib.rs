//! The data model shared by every layer of Anser: IDs, keys, timestamps, key states, commands, context
//! tokens, consistency levels, Merkle trees and the ring.
//!
//! The crate is `no_std` and performs no I/O. Time is passed in as a value, and decoders return an error for
//! any invalid input. Deliberately absent: messages, actors and files.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod backoff;
pub mod context;
pub mod encoding;
pub mod group;
pub mod hlc;
pub mod id;
pub mod key;
pub mod level;
pub mod merkle;
pub mod minter;
mod name;
pub mod ring;
pub mod state;
pub mod token;
pub mod types;

pub use backoff::backoff;
pub use context::Context;
pub use encoding::ByteReader;
pub use hlc::Hlc;
pub use id::{
    ClusterId, DirectoryId, Dot, DotAuthor, GcGeneration, InstanceId, KeyspaceId, Member, NodeId,
    PartitionId, RequestId, RingVersion,
};
pub use key::{Key, KeyspaceName};
pub use level::{Level, Requirement};
pub use minter::{minter_order, minter_rank, proposer_rank};
pub use state::{KeyState, Version, VersionBody};
pub use token::Token;
