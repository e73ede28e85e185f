//! The client's side of a [snapshot](crate::queries::snapshot): it resolves unfinished transactions, and
//! reads the content of each key.

mod content;
mod resolver;

pub use content::{ContentReader, ReadStep, WholeContent};
pub use resolver::{
    ExactResolver, ResolvedChange, ResolvedKey, Resolver, UNRESOLVED_BYTES_MAX, Unresolvable,
};
