//! Data directory formats, and the protocol version that each requires.
//!
//! A new directory starts in the format of the previous release, which can open it once the node has entered
//! a cluster. The format is raised once the whole cluster has been upgraded.

use anser_proto::Version;

/// The newest data directory format. Format 7, which was never released, kept the log in sled.
pub const FORMAT: u32 = 13;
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
