//! Commands that read and write keys: `put`, `get`, `del`, `load` and `bench`.

pub mod bench;
pub mod keys;
pub mod load;
mod preflight;
mod quorum_advice;
