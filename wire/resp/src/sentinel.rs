//! The parsed discovery commands of Redis Sentinel.

use bytes::Bytes;

/// A subcommand of `SENTINEL`, with the name of the master that it asks about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SentinelQuery {
    /// `MASTERS`.
    Masters,
    /// `MASTER`.
    Master(Bytes),
    /// `GET-MASTER-ADDR-BY-NAME`.
    Address {
        /// The master's name.
        name: Bytes,
        /// Whether the subcommand is in lower case, which tells some libraries apart.
        is_lower_case: bool,
    },
    /// `REPLICAS` and `SLAVES`.
    Replicas(Bytes),
    /// `SENTINELS`.
    Sentinels(Bytes),
    /// `MYID`.
    OwnId,
}
