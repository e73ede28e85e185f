//! Tests of the machine: exact effects of single steps, and small clusters in virtual time.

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
