//! Tests of the whole machine: single events on one node, and small clusters in virtual time.

mod accepted_loss;
mod address_change;
mod auto_join;
mod bounds;
mod clock_skew;
mod clusters;
mod dead_members;
mod elections;
mod events;
mod harness;
mod large_clusters;
mod linearizable;
mod protocol_version;
mod quarantine;
mod retired_members;
mod ring_changes;
mod roll_call;
mod senders;
mod single_node;
mod steps;
mod stutter;
