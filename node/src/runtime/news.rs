//! What the log says of members, copies, clocks and the data folder when it changes.
//!
//! Keeps: each is said when it comes and when it goes, not again and again. Deliberately absent: any judgement, which is the actors'.

use super::known::Known;
use anser_machine::{Clocks, CopiesSummary, DirectoryTrust, Peers};
use anser_model::NodeId;
use anser_proto::gossip::PeerState;

/// A line of progress comes with so many partitions refilled.
const PROGRESS_PARTITIONS: usize = 16;

/// Says which members went, and which are back.
pub(super) fn tell_states(known: &Known, now: &Peers) {
    for (node, peer) in now {
        let before = known.peers.get(node).map(|before| before.state);
        match (before, peer.state) {
            (Some(PeerState::Alive | PeerState::Suspect), PeerState::Dead) => {
                tracing::warn!("{} does not answer: it counts as dead until it does", known.name_of(node));
            }
            (Some(PeerState::Dead), PeerState::Alive) => tracing::info!("{} is back", known.name_of(node)),
            (None | Some(_), PeerState::Alive | PeerState::Suspect | PeerState::Dead) => {}
        }
    }
}

/// Says how far the copies of a shard are refilled, at the beginning, at the end, and now and then between.
pub(super) fn tell_progress(shard: u32, before: Option<&CopiesSummary>, now: &CopiesSummary) {
    let joining = |copies: &CopiesSummary| copies.joining.len();
    let was = before.map_or(0, joining);
    let left = joining(now);
    let lost = before.map_or(!now.losses.is_empty(), |before| before.losses != now.losses);
    if lost || left > was {
        tracing::warn!(
            shard,
            partitions = left,
            "copies lost what they held, and are refilled from other replicas"
        );
    } else if left == 0 && was > 0 {
        tracing::info!(shard, "all copies are refilled");
    } else if left < was && (left / PROGRESS_PARTITIONS) < (was / PROGRESS_PARTITIONS) {
        tracing::info!(shard, left, "copies are being refilled");
    }
    if now.alone > 0 && before.is_none_or(|before| before.alone != now.alone) {
        tracing::error!(
            shard,
            partitions = now.alone,
            "partitions have no other replica to be refilled from; put back the data folder that held them"
        );
    }
    if !now.gone.is_empty() && before.is_none_or(|before| before.gone != now.gone) {
        tracing::error!(
            shard,
            copies = now.gone.len(),
            "copies of keyspaces with one replica were lost, and answer nothing; `anser cluster accept-loss` goes on without them"
        );
    }
}

/// Of a node that was removed.
pub const REMOVED: &str = "this node was removed from its cluster for good, and serves nothing any more; to join again, it needs a new \
                                  key (`anser certs node`) and an empty data folder";

/// Says what the data folder is worth, if it is not sound.
pub(super) fn tell_directory(trust: DirectoryTrust) {
    match trust {
        DirectoryTrust::Sound => {}
        DirectoryTrust::Old { replaceable: true } => {
            tracing::error!(
                "the data folder is an older copy of itself, or another one took its place: other members remember \
                 more than it holds. It is set aside now"
            );
        }
        DirectoryTrust::Removed => tracing::error!("{REMOVED}"),
        DirectoryTrust::Old { replaceable: false } => tracing::error!(
            "the data folder is an older copy of itself, or another one took its place: other members remember more \
             than it holds. Nothing of it is served. It is set aside and refilled once every other member is up and \
             whole. If several folders were put back, put back those of one moment; if another process runs with \
             this node's key, end that one and start this one anew"
        ),
    }
}

/// Says whose clock is off, if that is news; `known` has what was told last.
pub(super) fn tell_clocks(known: &Known, clocks: &Clocks) {
    let before = &known.clocks;
    let is_news = |node: &NodeId| before.agreed != clocks.agreed || !before.ahead_ms.contains_key(node);
    for (node, ahead_ms) in clocks.ahead_ms.iter().filter(|(node, _)| is_news(node)) {
        let whose = if clocks.agreed { MOST } else { "this node's" };
        tracing::warn!("{}", clock_words(&known.name_of(node), *ahead_ms, whose));
    }
    if clocks.ahead_ms.is_empty() && !before.ahead_ms.is_empty() {
        tracing::info!("the members' clocks agree again");
    }
}

/// Whose clocks another one is compared with, where a majority agrees.
pub const MOST: &str = "most members'";

/// One clock that is off, against [`MOST`] or somebody's.
pub fn clock_words(name: &str, ahead_ms: i64, whose: &str) -> String {
    let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1000;
    let way = if ahead_ms < 0 { "behind" } else { "ahead of" };
    let follows = match whose {
        MOST => "the node goes by theirs until it is set right",
        _ => "no majority tells which is right, so each node goes by its own",
    };
    format!("the clock of {name} is {seconds} s {way} {whose}; {follows}. Does NTP run there?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_off_is_named_with_what_follows_and_what_to_do() {
        assert_eq!(
            clock_words("n3", 3_600_040, MOST),
            "the clock of n3 is 3600 s ahead of most members'; the node goes by theirs until it is set right. Does NTP run there?"
        );
        assert_eq!(
            clock_words("n2", -2_500, "this node's"),
            "the clock of n2 is 3 s behind this node's; no majority tells which is right, so each node goes by its own. Does NTP run \
             there?"
        );
    }
}
