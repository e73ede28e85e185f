//! The HTTP data API: keys, batches, pages, watches and feeds, for programs in any language.
//!
//! | module | part |
//! |---|---|
//! | `connections`, `handover`, `config` | accepting connections; their limits and timeouts |
//! | `stale_input` | the refusal of requests that waited through a stall |
//! | `browsers`, `hosts` | the defence against foreign web pages |
//! | `routes`, `openapi` | the routes and their description |
//! | `call`, `query`, `headers`, `buffers` | a request's login, parameters, headers and memory |
//! | `attempts`, `etags`, `expiry` | its repeats, its conditions, and the expiry of its value |
//! | `keys`, `batch`, `pages`, `watches`, `feed` | the handlers |
//! | [`documents`], `problem` | the JSON of results and errors |
//! | `json_text`, `json_writer` | its encoding in steps, and its charge |

mod attempts;
mod batch;
mod browsers;
mod buffers;
mod call;
mod config;
mod connections;
mod cursor;
pub mod documents;
mod etags;
mod expiry;
mod feed;
mod handover;
mod headers;
mod hosts;
mod json_text;
mod json_writer;
mod keys;
mod meter;
mod openapi;
mod pages;
mod problem;
mod query;
mod routes;
mod stale_input;
mod watches;

pub use config::ApiConfig;
pub use connections::{ConnectionSource, SharedHttp, serve};
pub use handover::{Handover, is_for_api};
pub use hosts::{AllowedHosts, HostPattern};
pub use meter::ApiMeter;
