//! Divides the latency of a request into consecutive stages.
//!
//! Invariant: the stages add up to the latency. The other replicas work during the local sync, so
//! *replication* is only the wait that remains after it.

use anser_machine::Timeline;
use anser_proto::Tick;

/// A group commit of the local log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    pub began: Tick,
    /// `None` while it is running.
    pub ended: Option<Tick>,
}

/// The duration of each stage, in microseconds. A request other than a local put spends all its time between
/// mailbox and reply on `replication_us`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stages {
    pub mailbox_us: u64,
    pub read_us: u64,
    pub mint_us: u64,
    pub sync_wait_us: u64,
    pub sync_us: u64,
    pub replication_us: u64,
    pub reply_us: u64,
}

impl Stages {
    /// The values of the label `stage`, in the order of [`Stages::all_us`].
    pub const NAMES: [&str; 7] = ["mailbox", "read", "mint", "sync_wait", "sync", "replication", "reply"];

    /// The stages of a request whose reply left at `replied`. `commit` is the one that may have synced it.
    pub fn of(timeline: &Timeline, commit: Option<Commit>, replied: Tick) -> Stages {
        let Timeline { mailbox_us, started, write, answered, .. } = *timeline;
        let mut reached = started;
        // A stage that had not ended lasts until the answer.
        let mut until = |end: Option<Tick>| {
            let end = end.unwrap_or(answered).min(answered).max(reached);
            end.since_us(std::mem::replace(&mut reached, end))
        };
        let [read_us, mint_us, sync_wait_us, sync_us] = match write {
            None => [0; 4],
            Some(write) => {
                // An earlier commit cannot contain the put.
                let commit = commit.filter(|commit| commit.began >= write.asked);
                let began = commit.map(|commit| commit.began).or(write.synced);
                let ended = write.synced.or(commit.and_then(|commit| commit.ended));
                [Some(write.asked), write.minted, began, ended].map(&mut until)
            }
        };
        let replication_us = until(None);
        let reply_us = replied.since_us(answered);
        Stages { mailbox_us, read_us, mint_us, sync_wait_us, sync_us, replication_us, reply_us }
    }

    pub fn all_us(&self) -> [u64; Stages::NAMES.len()] {
        let Stages { mailbox_us, read_us, mint_us, sync_wait_us, sync_us, replication_us, reply_us } = *self;
        [mailbox_us, read_us, mint_us, sync_wait_us, sync_us, replication_us, reply_us]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::{Op, OutcomeKind, WriteTimes};

    /// The stages of a request that starts at 100, is answered at 200, and whose reply leaves at 207.
    fn stages(write: Option<WriteTimes>, commit: Option<Commit>) -> [u64; 7] {
        let timeline = Timeline {
            op: Op::Put,
            keyspace: None,
            outcome: OutcomeKind::Ok,
            is_forwarded: false,
            is_sampled: true,
            is_slow: false,
            mailbox_us: 3,
            started: Tick(100),
            write,
            answered: Tick(200),
        };
        let stages = Stages::of(&timeline, commit, Tick(207)).all_us();
        assert_eq!(stages.iter().sum::<u64>(), 110);
        stages
    }

    fn write(minted: Option<u64>, synced: Option<u64>) -> Option<WriteTimes> {
        Some(WriteTimes { asked: Tick(110), minted: minted.map(Tick), synced: synced.map(Tick) })
    }

    fn commit(began: u64, ended: Option<u64>) -> Option<Commit> {
        Some(Commit { began: Tick(began), ended: ended.map(Tick) })
    }

    #[test]
    fn synced_put_passes_every_stage() {
        let synced = write(Some(115), Some(180));
        assert_eq!(stages(synced, commit(140, Some(178))), [3, 10, 5, 25, 40, 20, 7]);
        assert_eq!(stages(synced, commit(112, Some(178))), [3, 10, 5, 0, 65, 20, 7], "an idle log");
        assert_eq!(stages(synced, None), [3, 10, 5, 65, 0, 20, 7], "a forgotten commit");
    }

    #[test]
    fn unfinished_stage_lasts_until_the_answer() {
        let minted = write(Some(115), None);
        assert_eq!(stages(write(None, None), None), [3, 10, 90, 0, 0, 0, 7]);
        assert_eq!(stages(minted, commit(50, None)), [3, 10, 5, 85, 0, 0, 7], "behind a running sync");
        assert_eq!(stages(minted, commit(140, None)), [3, 10, 5, 25, 60, 0, 7]);
        assert_eq!(stages(minted, commit(140, Some(230))), [3, 10, 5, 25, 60, 0, 7]);
    }

    #[test]
    fn other_requests_have_no_stages_of_the_disk() {
        assert_eq!(stages(None, commit(140, Some(178))), [3, 0, 0, 0, 0, 100, 7]);
    }
}
