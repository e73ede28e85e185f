//! The HTTP data API, on real clusters. `tests/http` runs the manual's examples and Schemathesis.

mod batches;
mod keys;
mod limits;
mod repeats;
mod security;
