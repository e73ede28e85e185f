//! The HTTP data API, on real clusters. `tests/http` runs the manual's examples and Schemathesis.

mod batches;
mod feeds;
mod keys;
mod limits;
mod repeats;
mod security;
