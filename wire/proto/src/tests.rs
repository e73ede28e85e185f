//! Tests that apply to every message: golden bytes, round trips, malformed input and authorization.

mod access;
mod catch_up_samples;
mod certificate_samples;
mod change_samples;
mod channel_samples;
mod event_samples;
mod feed_read_samples;
mod forwarding_samples;
mod gateway_samples;
mod golden;
mod gossip_samples;
mod hole_samples;
mod join_samples;
mod malformed;
mod names;
mod notices;
mod objection_samples;
mod range_samples;
mod register;
mod relay;
mod request_samples;
mod round_trip;
pub(crate) mod samples;
mod scan_samples;
mod snapshot_samples;
mod update;
mod usage;
