//! Tests of the network on loopback sockets, and on a simulated network in virtual time.

mod arrows;
mod client;
mod garbage;
mod harness;
mod hearing;
mod lanes;
mod large_states;
mod links;
mod rejections;
mod renewal;
mod restart;
mod revalidation;
mod simulated;
mod undeliverable;
mod versions;
