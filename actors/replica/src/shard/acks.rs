//! The acknowledgements of one sync: each coordinator gets all of its own in one message.
//!
//! A sync covers dozens of writes under load, and they are of few askers. A message apiece would cost more than the merging.

use crate::request::operation::Asker;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_model::RingVersion;
use anser_proto::Address;
use anser_proto::replicate::{DURABLE_ALL_MAX, ReplicaReply};

/// Those that were gathered and have not left.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    /// By asker, its life, and the step at which the writes were handled.
    gathered: BTreeMap<(Address, u32, RingVersion), Gathered>,
}

#[derive(Debug)]
struct Gathered {
    /// Whoever waits longest.
    asker: Asker,
    seqs: Vec<u64>,
}

impl Acks {
    /// One more write is durable.
    pub fn add(&mut self, asker: Asker, out: &mut Outbox) {
        let group = (asker.from, asker.op.generation, asker.step);
        let gathered = self.gathered.entry(group).or_insert(Gathered { asker, seqs: Vec::new() });
        gathered.seqs.push(asker.op.seq);
        gathered.asker.deadline = gathered.asker.deadline.max(asker.deadline);
        if gathered.seqs.len() >= DURABLE_ALL_MAX
            && let Some(full) = self.gathered.remove(&group)
        {
            full.leave(out);
        }
    }

    /// All leave.
    pub fn leave(self, out: &mut Outbox) {
        self.gathered.into_values().for_each(|gathered| gathered.leave(out));
    }
}

impl Gathered {
    fn leave(self, out: &mut Outbox) {
        let reply = match self.seqs.len() {
            1 => ReplicaReply::Durable,
            _ => ReplicaReply::DurableAll { seqs: self.seqs },
        };
        self.asker.reply(reply, out);
    }
}
