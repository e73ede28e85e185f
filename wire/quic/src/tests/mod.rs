//! The network on real sockets of the loopback device, and on a simulated network in virtual time.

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
