//! Property tests of state machine timeouts, the memtable and stored formats.
//!
//! Those of key states, contexts, tokens and placement are in `wire/model/tests/properties`, those of
//! SSTables and the storage engine in `actors/storage`, and those of frames in `wire/proto`.

mod memtable;
mod stored;
mod timeouts;
