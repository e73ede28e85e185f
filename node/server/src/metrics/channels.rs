//! The series of the broadcast of pub/sub.

use anser_machine::ChannelCount;
use metrics::{Counter, counter};

/// The metric handles for [`ChannelCount`].
pub(super) struct ChannelMeter {
    published: Counter,
    dropped: Counter,
    gaps: Counter,
}

impl ChannelMeter {
    pub fn new() -> ChannelMeter {
        ChannelMeter {
            published: counter!("anser_pubsub_published_total"),
            dropped: counter!("anser_pubsub_dropped_total"),
            gaps: counter!("anser_pubsub_gaps_total"),
        }
    }

    pub fn count(&self, count: ChannelCount) {
        match count {
            ChannelCount::Published(messages) => self.published.increment(messages as u64),
            ChannelCount::Dropped(messages) => self.dropped.increment(messages),
            ChannelCount::Gap => self.gaps.increment(1),
        }
    }
}
