//! The HTTP data API: keys, pages and watches, for programs in any language.
//!
//! It is a second protocol of the gateway. It runs on the gateway's thread, and shares its request driver,
//! TLS, passwords and grants.
//!
//! | module | part |
//! |---|---|
//! | `connections` | accepting connections; their limits and timeouts |
//! | `browsers` | the defence against foreign web pages |
//! | `routes`, `openapi` | the routes and their description |
//! | `call`, `query`, `buffers` | a request's login, parameters and memory |
//! | `keys`, `pages`, `watches` | the handlers |
//! | [`documents`], `problem` | the JSON of results and errors |

mod browsers;
mod buffers;
mod call;
mod connections;
mod cursor;
pub mod documents;
mod keys;
mod meter;
mod openapi;
mod pages;
mod problem;
mod query;
mod routes;
mod watches;

pub(crate) use connections::{Source, serve};
pub(crate) use meter::Meter;
