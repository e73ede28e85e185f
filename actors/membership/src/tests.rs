//! Tests of the whole machine: single events on one node, and small clusters in virtual time.

mod alone;
mod bounds;
mod clocks;
mod clusters;
mod deciding;
mod elections;
mod harness;
mod moved;
mod senders;
mod steps;
mod versions;
