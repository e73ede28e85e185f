//! The time and the outlook of dead members in each state of the cluster.

use super::*;
use anser_machine::PeerView;
use anser_model::ring::{
    Change, ChangeId, ClusterSpec, DcName, MoveProgress, NodeName, Properties, Replicas, Weight, ZoneName,
};
use anser_model::{ClusterId, DirectoryId, KeyspaceName, Member};
use std::sync::Arc;

const WALL_MS: u64 = 1_800_000_000_000;
const MINUTE: Duration = Duration::from_secs(60);

fn node(id: u8) -> NodeId {
    NodeId([id; 16])
}

/// A cluster with one member in each of these data centres.
fn cluster(dcs: &[&str]) -> Record {
    let entry = |(id, dc): (u8, &&str)| RosterEntry {
        member: Member { node: node(id), folder: DirectoryId([id; 16]) },
        name: NodeName::new(format!("n{id}")).unwrap(),
        dc: DcName::new(*dc).unwrap(),
        zone: ZoneName::new("z").unwrap(),
        weight: Weight::new(100).unwrap(),
        state: MemberState::Serving,
    };
    let roster = (0..).zip(dcs).map(entry).collect();
    let spec = ClusterSpec {
        cluster: ClusterId([7; 16]),
        cluster_name: "test".into(),
        roster,
        partitions: 16,
        seed: 1,
        mac_key: [0; 32],
    };
    Record::genesis(spec).unwrap()
}

/// Tells node 0 at the time `now` that these members are dead.
fn learn(facts: &mut Facts, dead: &[u8], now: Instant) {
    let view = |entry: &RosterEntry| {
        let state = if dead.contains(&entry.member.node.0[0]) { PeerState::Dead } else { PeerState::Alive };
        (entry.member.node, PeerView { address: ([127, 0, 0, 1], 1).into(), state, incarnation: 1 })
    };
    let peers = facts.record.as_ref().unwrap().roster.iter().skip(1).map(view).collect();
    facts.peers = Arc::new(peers);
    facts.track_dead_members(now);
}

fn observer(now: Instant) -> Observer {
    Observer { me: node(0), now, wall_ms: WALL_MS, replace_after: Some(60 * MINUTE) }
}

/// The first dead member, ten minutes after these members have died.
fn first_dead(record: &Record, dead: &[u8], replace_after: Option<Duration>) -> DeadMember {
    let died = Instant::now();
    let mut facts = Facts { record: Some(Arc::new(record.clone())), ..Facts::default() };
    learn(&mut facts, dead, died);
    let mut members = Observer { replace_after, ..observer(died + 10 * MINUTE) }.dead_members(&facts);
    assert_eq!(members.len(), dead.len());
    members.remove(0)
}

#[test]
fn downtime_counts_from_the_latest_death() {
    let start = Instant::now();
    let mut facts = Facts { record: Some(Arc::new(cluster(&["a"; 7]))), ..Facts::default() };
    let mut minutes_after = |minute: u32, dead: &[u8]| -> Vec<u64> {
        let now = start + minute * MINUTE;
        learn(&mut facts, dead, now);
        observer(now).dead_members(&facts).iter().map(|dead| (WALL_MS - dead.since_ms) / 60_000).collect()
    };
    assert!(minutes_after(0, &[]).is_empty());
    assert_eq!(minutes_after(1, &[3]), [0]);
    assert_eq!(minutes_after(5, &[3, 4]), [4, 0]);
    assert_eq!(minutes_after(7, &[4]), [2]);
    assert_eq!(minutes_after(9, &[3, 4]), [0, 4]);
}

#[test]
fn outlook_follows_the_cluster_and_advises_only_commands_that_it_accepts() {
    let four = cluster(&["a"; 4]);
    let replaced = four.with_transitions(&[(node(3), MemberState::Replaced)]).unwrap();
    let mut moved = replaced.clone();
    while let Some(next) = moved.advance_moves(|_| MoveProgress::Complete, |_| true, |_| true) {
        moved = next;
    }
    let two_sites = cluster(&["a", "a", "a", "a", "a", "b", "b"]);
    let hour = Some(60 * MINUTE);
    let remove = Some("anser cluster remove n3 --dead");
    let replace = Some("anser cluster replace n2 ADDRESS --dead");
    let table: [(&Record, &[u8], _, _, _); 9] = [
        (&four, &[3], hour, HealingOutlook::Scheduled { in_ms: 3_000_000 }, remove),
        (&four, &[3], Some(MINUTE), HealingOutlook::Scheduled { in_ms: 0 }, None),
        (&four, &[3], None, HealingOutlook::Off, remove),
        (&cluster(&["a"; 3]), &[2], hour, HealingOutlook::Held(Guard::TooFewNodes), replace),
        (&four, &[1, 2, 3], hour, HealingOutlook::NoVotingMajority, None),
        (&two_sites, &[6], hour, HealingOutlook::Held(Guard::HalfDown), None),
        (&two_sites, &[5, 6], hour, HealingOutlook::SiteDown, None),
        (&replaced, &[3], hour, HealingOutlook::Started, None),
        (&moved, &[3], hour, HealingOutlook::Finished, None),
    ];
    for (record, dead, replace_after, outlook, command) in table {
        let member = first_dead(record, dead, replace_after);
        assert_eq!(member.healing, outlook);
        let advice = describe_healing(&member);
        assert_eq!(advice.split('`').nth(1), command, "{outlook:?}");
        assert_eq!(advice.contains("loses any writes"), command.is_some(), "{advice}");
    }
}

#[test]
fn removal_of_the_last_replicas_is_not_advised() {
    let with_cache = |members: usize, replicas| {
        let name = KeyspaceName::new("cache").unwrap();
        let properties = Properties { replicas: Some(Replicas::PerDc(replicas)), ..Properties::default() };
        let change = Change::CreateKeyspace { name, properties };
        cluster(&vec!["a"; members]).next(ChangeId(1), &change).unwrap().unwrap()
    };
    let hour = Some(60 * MINUTE);
    let replaced = with_cache(4, 1).with_transitions(&[(node(2), MemberState::Replaced)]).unwrap();
    for record in [with_cache(4, 1), with_cache(3, 1), replaced] {
        for replace_after in [hour, None] {
            let member = first_dead(&record, &[2], replace_after);
            assert_eq!(member.healing, HealingOutlook::LastReplicas);
            assert_eq!(
                describe_healing(&member).split('`').nth(1),
                Some("anser cluster plan remove-dead=n2")
            );
            assert!(describe_healing(&member).ends_with("ADDRESS --dead` with its address"));
        }
    }
    let outlook = first_dead(&with_cache(4, 2), &[2], hour).healing;
    assert_eq!(outlook, HealingOutlook::Scheduled { in_ms: 3_000_000 });
}

#[test]
fn members_that_are_down_together_can_hold_the_last_replicas() {
    let record = cluster(&["a"; 4]);
    assert!(holders_of_last_replicas(&record, |id| *id == node(0) || *id == node(1)).is_empty());
    assert_eq!(holders_of_last_replicas(&record, |id| *id == node(0)), [1, 2, 3].map(node).into());
}

#[test]
fn member_may_be_alone_with_a_write_until_the_replicas_of_a_removed_one_have_moved() {
    let mut record = cluster(&["a"; 3]);
    assert!(holders_of_last_replicas(&record, |id| *id == node(0)).is_empty());
    record.roster.retain(|entry| entry.member.node != node(2));
    assert!(holders_of_last_replicas(&record, |_| true).is_empty());
    assert!(holders_of_last_replicas(&record, |id| *id == node(0)).contains(&node(1)));
}

#[test]
fn maintenance_delays_healing_but_hides_no_guard() {
    let in_maintenance = |dcs: &[&str]| {
        let change = Change::Maintenance { duration_ms: 7_200_000 };
        let mut record = cluster(dcs).next(ChangeId(1), &change).unwrap().unwrap();
        record.maintenance.as_mut().unwrap().ends_at_ms = WALL_MS + 7_200_000;
        record
    };
    let outlook = |dcs: &[&str]| first_dead(&in_maintenance(dcs), &[2], Some(60 * MINUTE)).healing;
    assert_eq!(outlook(&["a"; 4]), HealingOutlook::Scheduled { in_ms: 7_200_000 });
    assert_eq!(outlook(&["a"; 3]), HealingOutlook::Held(Guard::TooFewNodes));
}

#[test]
fn recorded_replacement_outlasts_a_restart() {
    let mut record = cluster(&["a"; 4]).with_transitions(&[(node(3), MemberState::Replaced)]).unwrap();
    record.set_replacement_times(WALL_MS - 86_400_000);
    assert_eq!(first_dead(&record, &[3], Some(60 * MINUTE)).down_for_ms, 86_400_000);
}
