//! Log messages for changes in membership, peer liveness, rebuild progress, clock skew and the data
//! directory's status.
//!
//! Invariant: a condition is logged when it starts and ends, not repeatedly. Deliberately absent: decisions,
//! which the actors make.

use super::facts::Facts;
use super::rebuild_progress::{Estimate, RebuildProgress};
use anser_machine::{ClockOffsets, DirectoryTrust, Peers, ReplicaSummary};
use anser_model::NodeId;
use anser_model::ring::{Blocker, HeldRemoval, MemberState, Record, SiteOutage};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::join::JoinStatus;
use std::collections::BTreeSet;
use std::time::Instant;

/// Rebuild progress is logged once per this many partitions.
const PROGRESS_PARTITIONS: usize = 16;
/// Why a node with an empty data directory stays out of its cluster.
pub(crate) const HELD_ENTRY_REASON: &str = "this node enters a cluster only once every member has been \
    seen running 0.6.0 or later; upgrade the older members, and start those that are down; keep this release \
    on this node, or install 0.6.0 (see deploy/docs/upgrade.md)";

/// Logs the members that have joined, are leaving, were replaced or were removed.
pub(crate) fn log_members(before: Option<&Record>, now: &Record) {
    let Some(before) = before.filter(|before| before.since != now.since) else { return };
    for entry in &now.roster {
        let name = &entry.name;
        match (before.entry(&entry.member.node).map(|known| known.state), entry.state) {
            (None, _) => tracing::info!("{name} has joined data centre {}", entry.dc),
            (Some(known), state) if known == state => {}
            (Some(_), MemberState::Leaving) => tracing::info!("{name} is leaving the cluster"),
            (Some(_), MemberState::Replaced) => tracing::info!("{name} is replaced until it returns"),
            (Some(_), MemberState::Serving | MemberState::Drained) => {}
        }
    }
    for entry in before.roster.iter().filter(|entry| now.entry(&entry.member.node).is_none()) {
        tracing::info!("{} was removed from the cluster", entry.name);
    }
}

/// Why a node that asks to join is not a member yet.
pub(crate) fn describe_join_status(status: JoinStatus) -> String {
    match status {
        JoinStatus::Pending => "this node joins its cluster once it has been reachable for a few seconds".into(),
        JoinStatus::AwaitingReplacement => {
            "this node joins its cluster within about a minute: a member has just died, and it will replace that \
             member unless it returns"
                .into()
        }
        JoinStatus::Refused(refusal) => format!("the cluster refuses to let this node join: {refusal}"),
    }
}

/// Logs a new answer to this node's requests to join.
pub(crate) fn log_join_status(status: JoinStatus) {
    match status {
        JoinStatus::Pending | JoinStatus::AwaitingReplacement => {
            tracing::info!("{}", describe_join_status(status));
        }
        JoinStatus::Refused(_) => tracing::warn!("{}", describe_join_status(status)),
    }
}

/// Logs the members that died or recovered, and the data centres that went down.
pub(crate) fn log_liveness(facts: &Facts, now: &Peers) {
    if facts.record.is_none() {
        // Members ignore the probes of a node that has not joined yet.
        return;
    }
    for (node, peer) in now {
        let before = facts.peers.get(node).map(|before| before.state);
        match (before, peer.state) {
            (Some(PeerState::Alive | PeerState::Suspect), PeerState::Dead) => {
                tracing::warn!("{} is not responding and counts as dead until it does", facts.name_of(node));
            }
            (Some(PeerState::Dead), PeerState::Alive) => tracing::info!("{} is back", facts.name_of(node)),
            (None | Some(_), PeerState::Alive | PeerState::Suspect | PeerState::Dead) => {}
        }
    }
    let known = site_outage(facts, &facts.peers);
    let current = site_outage(facts, now);
    for dc in current.dcs().difference(&known.dcs()) {
        tracing::warn!("{}", SiteOutage::advice(dc));
    }
}

/// The data centres that are down according to `peers`. This node has no entry there, and counts as up.
fn site_outage(facts: &Facts, peers: &Peers) -> SiteOutage {
    let is_up = |node: &NodeId| peers.get(node).is_none_or(|peer| peer.state != PeerState::Dead);
    facts.record.as_ref().map(|record| record.site_outage(is_up)).unwrap_or_default()
}

/// Logs the members whose removal is held from now on.
pub(crate) fn log_held_removals(facts: &Facts, now: &[HeldRemoval]) {
    for held in now {
        if facts.held_removals.iter().all(|known| known.member != held.member) {
            let blocker = Blocker::RemovalHeld(held.clone());
            tracing::warn!("{}", site_outage(facts, &facts.peers).explain(&blocker));
        }
    }
}

/// Logs the members that began or ceased to stutter.
pub(crate) fn log_stuttering(facts: &Facts, now: &BTreeSet<NodeId>) {
    for node in now.difference(&facts.stuttering) {
        tracing::warn!(
            "{} is paused most of the time, so requests prefer other replicas; check its machine for CPU \
             limits, steal time and swapping",
            facts.name_of(node)
        );
    }
    for node in facts.stuttering.difference(now) {
        tracing::info!("{} no longer reports pauses", facts.name_of(node));
    }
}

/// Logs the start, progress and end of a shard's rebuild, and any data that cannot be rebuilt.
pub(crate) fn log_rebuild(facts: &mut Facts, shard: u32, now: &ReplicaSummary) {
    let before = facts.copies.get(&shard).map(AsRef::as_ref);
    let joining = |copies: &ReplicaSummary| copies.joining.len();
    let was = before.map_or(0, joining);
    let left = joining(now);
    let progress = facts.rebuilds.entry(shard).or_default();
    *progress = RebuildProgress::update(*progress, was, left, Instant::now());
    if left > was {
        tracing::warn!(
            shard,
            partitions = left,
            "replicas lost their data; rebuilding them from other replicas"
        );
    } else if left == 0 && was > 0 {
        tracing::info!(shard, "rebuild complete");
    } else if left < was
        && (left / PROGRESS_PARTITIONS) < (was / PROGRESS_PARTITIONS)
        && let Some(estimate) = progress.and_then(|progress| progress.estimate(left, Instant::now()))
    {
        let Estimate { partitions_per_hour, seconds_left } = estimate;
        tracing::info!(shard, left, partitions_per_hour, seconds_left, "rebuild in progress");
    }
    if now.alone > 0 && before.is_none_or(|before| before.alone != now.alone) {
        tracing::error!(
            shard,
            partitions = now.alone,
            "partitions have no other replica to rebuild from; restore the data directory that held them"
        );
    }
    if !now.gone.is_empty() && before.is_none_or(|before| before.gone != now.gone) {
        tracing::error!(
            shard,
            copies = now.gone.len(),
            "partitions of keyspaces with a single replica were lost and are unavailable; run `anser cluster accept-loss` to continue without them"
        );
    }
}

/// Logs the holes that a shard opens and closes, and those that wait for sources.
pub(crate) fn log_holes(shard: u32, before: Option<&ReplicaSummary>, now: &ReplicaSummary) {
    if now.holes_found > before.map_or(0, |before| before.holes_found) {
        tracing::warn!(
            shard,
            holes = now.holes,
            "some keys are corrupt on this node; restoring them from other replicas. Check the disk"
        );
    }
    if now.damaged_sole_replicas.len() > before.map_or(0, |before| before.damaged_sole_replicas.len()) {
        tracing::error!(
            shard,
            copies = now.damaged_sole_replicas.len(),
            "corrupt or unreadable keys have no other replica; run `anser cluster accept-loss` to continue with \
             what is readable"
        );
    }
    if now.holes == 0 && before.is_some_and(|before| before.holes > 0) {
        tracing::info!(shard, "all corrupt keys are restored");
    }
    if before.is_none_or(|before| before.stuck_holes != now.stuck_holes) && !now.stuck_holes.is_empty() {
        tracing::error!(
            shard,
            partitions = now.stuck_holes.len(),
            "corrupt keys cannot be restored, because too few other replicas can supply them; start any node that \
             is down, or else run `anser cluster accept-loss`"
        );
    }
}

/// The explanation for a node that was removed from its cluster.
pub const REMOVED_REASON: &str = "this node was permanently removed from its cluster and serves no requests; \
    `anser store salvage` saves its data once it is stopped; to join again, it needs a new \
    key (`anser certs node`) and an empty data directory";

/// Why a node that left before its admission does not serve.
pub(crate) const WITHDRAWN_REASON: &str = "`anser leave` has withdrawn this node before it joined a \
    cluster; to join one, it needs a new key (`anser certs node`) and an empty data directory";

/// Logs why the data directory cannot be used, if that is so.
pub(crate) fn log_directory_status(trust: DirectoryTrust) {
    match trust {
        DirectoryTrust::Current => {}
        DirectoryTrust::Stale { replaceable: true } => {
            tracing::error!(
                "the data directory is stale (restored from an older copy, or replaced): other members know of a newer \
                 state. Quarantining it"
            );
        }
        DirectoryTrust::Removed => tracing::error!("{REMOVED_REASON}"),
        DirectoryTrust::Stale { replaceable: false } => tracing::error!(
            "the data directory is stale (restored from an older copy, or replaced): other members know of a newer \
             state. It serves no requests, and will be quarantined and rebuilt once all other members are up and \
             intact. If several directories were restored, restore them from the same point in time. If another \
             process uses this node's key, stop it and restart this node"
        ),
    }
}

/// Logs clock jumps, newly detected clock skew, and its end. `facts` holds the previous state.
pub(crate) fn log_clock_skew(facts: &Facts, clocks: &ClockOffsets) {
    let before = &facts.clocks;
    let offset_ms = clocks.correction.offset_ms;
    if clocks.jumped_at.is_some() && clocks.jumped_at != before.jumped_at {
        tracing::warn!(
            jump_ms = before.correction.offset_ms.saturating_sub(offset_ms),
            "the system clock has jumped; the node keeps its time while it checks the jump. Check that NTP is \
             running"
        );
    } else if offset_ms == 0 && before.correction.offset_ms != 0 {
        tracing::info!("the node uses its system clock again");
    }
    let is_new = |node: &NodeId| before.agreed != clocks.agreed || !before.ahead_ms.contains_key(node);
    for (node, ahead_ms) in clocks.ahead_ms.iter().filter(|(node, _)| is_new(node)) {
        let reference = if clocks.agreed { MAJORITY_CLOCK } else { "this node's" };
        tracing::warn!("{}", describe_clock_skew(&facts.name_of(node), *ahead_ms, reference));
    }
    if clocks.ahead_ms.is_empty() && !before.ahead_ms.is_empty() {
        tracing::info!("the members' clocks agree again");
    }
}

/// The reference in [`describe_clock_skew`] if a majority of clocks agree.
pub const MAJORITY_CLOCK: &str = "the majority's";

/// Describes a skewed clock. `reference` names the other clock: [`MAJORITY_CLOCK`], or a node in the
/// possessive.
pub fn describe_clock_skew(name: &str, ahead_ms: i64, reference: &str) -> String {
    let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1000;
    let way = if ahead_ms < 0 { "behind" } else { "ahead of" };
    let follows = match reference {
        MAJORITY_CLOCK => "the node uses the majority's time until its clock is corrected",
        _ => "no majority agrees on the time, so each node keeps its own time",
    };
    format!("the clock of {name} is {seconds} s {way} {reference}; {follows}. Check that NTP is running")
}

/// The end of a sentence about something with this much validity left.
pub(crate) fn expiry(seconds_left: u64) -> String {
    if seconds_left == 0 { "has expired".to_owned() } else { format!("expires in {}", age(seconds_left)) }
}

/// An age, rounded to the largest unit of which it has at least two.
pub fn age(seconds: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(86_400, "days"), (3_600, "h"), (60, "min")];
    let (size, unit) = UNITS.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "s"));
    format!("{} {unit}", seconds.saturating_add(size / 2) / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_is_rounded_to_the_nearest_unit() {
        for (seconds, expected) in [
            (0, "0 s"),
            (119, "119 s"),
            (149, "2 min"),
            (150, "3 min"),
            (3_599, "60 min"),
            (4 * 3_600 - 1, "4 h"),
            (47 * 3_600, "47 h"),
            (72 * 3_600 - 1, "3 days"),
            (72 * 3_600 + 1, "3 days"),
        ] {
            assert_eq!(age(seconds), expected);
        }
    }

    #[test]
    fn skew_message_gives_the_offset_consequence_and_remedy() {
        assert_eq!(
            describe_clock_skew("n3", 3_600_040, MAJORITY_CLOCK),
            "the clock of n3 is 3600 s ahead of the majority's; the node uses the majority's time until its clock is corrected. \
             Check that NTP is running"
        );
        assert_eq!(
            describe_clock_skew("n2", -2_500, "this node's"),
            "the clock of n2 is 3 s behind this node's; no majority agrees on the time, so each node keeps its own time. \
             Check that NTP is running"
        );
    }
}
