//! Commands that read and write keys: `put`, `get`, `del`, `scan`, `load` and `bench`.

pub mod bench;
pub mod keys;
pub mod load;
mod preflight;
mod quorum_advice;
pub mod scan;
