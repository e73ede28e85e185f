//! The Redis protocol as a standalone Redis 7.2 speaks it, without I/O.
//!
//! A request passes through four steps:
//!
//! 1. [`Decoder`] splits a connection's bytes into requests, each a list of arguments.
//! 2. [`lookup`] finds the request's [`Spec`] in the command table.
//! 3. [`Spec::parse`] turns the arguments into an [`Action`], which the caller executes.
//! 4. The action's [`Render`] or [`Combine`] turns the replies into a [`Frame`], which encodes itself.
//!
//! Deliberately absent: the commands' effects on values, which `anser_model::types::operation` defines, and
//! the state of a connection.

mod action;
mod combine;
mod compound;
mod decoder;
mod error_reply;
mod errors;
mod frame;
mod number;
mod parse;
mod pattern;
mod pubsub;
mod render;
mod sentinel;
mod sketch;
mod table;
#[cfg(test)]
mod tests;

pub use action::{
    Action, Blocking, ClientAction, ConnectionAction, Credentials, KeyspaceAction, PendingPages, Pop, Scan,
    ScriptAction, ScriptSource, StreamDelivery, StreamRead, TransactionAction,
};
pub use combine::Combine;
pub use compound::Compound;
pub use decoder::{DecodeError, Decoder, Limits};
pub use error_reply::{ErrorClass, ErrorReply};
pub use frame::{Frame, FrameEncoder, Protocol, Scripted};
pub use pattern::Pattern;
pub use pubsub::{PubSubQuery, Publication, SubscriptionAction, TopicKind};
pub use render::{Render, type_name};
pub use sentinel::SentinelQuery;
pub use sketch::{SketchMerge, SketchUnion};
pub use table::{Spec, find, lookup, parse};
