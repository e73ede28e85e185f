//! The formats of data folders.
//!
//! A folder begins in the first format of those below, so that the build before opens it too, and is left to newer builds once the whole
//! cluster is.

use anser_proto::Version;

/// The newest format of all that is in a folder. 7, of no release, had the log in sled.
pub const FORMAT: u32 = 9;
/// The formats that this build opens, and which version of the protocol whoever opens one must speak: its content has that version's
/// forms. Of one version, the last one is written.
pub(super) const FORMATS: [(u32, Version); 4] =
    [(6, Version::ONE), (7, Version::TWO), (8, Version::TWO), (FORMAT, Version::THREE)];
