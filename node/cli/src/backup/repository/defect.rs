//! The ways in which a stored object can fail to be the expected segment.

/// Why a segment cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    #[error("is missing")]
    Missing,
    #[error("is truncated")]
    Truncated,
    #[error("is corrupt")]
    Corrupt,
    #[error("is foreign: it was not written by `anser backup --repository`")]
    NoSegment,
    #[error("is foreign: it was written under another name")]
    Misplaced,
    #[error("does not follow the previous segment, so one of the two is foreign")]
    Unlinked,
    #[error("has format version {0}, which this release cannot read")]
    Version(u8),
}
