//! Data directory formats, and the protocol version that each requires.
//!
//! A directory gets the format of its cluster's protocol version with its first ring record. The format is
//! raised again once the whole cluster has been upgraded.

use anser_proto::Version;

/// The newest data directory format. Format 7, which was never released, kept the log in sled.
pub const FORMAT: u32 = 13;
/// The version of a directory without a ring record. It proves nothing about a cluster. The previous
/// release would take its own format as proof that no member is older.
pub(crate) const EMPTY_VERSION: Version = Version::FIVE;
/// The formats that this build opens, each with the protocol version whose encodings it may contain.
pub(super) const FORMATS: [(u32, Version); 8] = [
    (6, Version::ONE),
    (7, Version::TWO),
    (8, Version::TWO),
    (9, Version::THREE),
    (10, Version::FOUR),
    (11, Version::FIVE),
    (12, Version::SIX),
    (FORMAT, Version::SEVEN),
];
