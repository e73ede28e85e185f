//! Tests of the network on loopback sockets, and on a simulated network in virtual time.

mod client;
mod harness;
mod lanes;
mod large_states;
mod links;
mod malformed;
mod rejections;
mod renewal;
mod restart;
mod revalidation;
pub(crate) mod samples;
mod simulated;
mod undeliverable;
mod versions;
mod watchdog;
mod workers;
