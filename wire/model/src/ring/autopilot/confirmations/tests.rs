//! Which silent members are removed, through cuts, deaths and changes of keyspaces; and record format 8.
//!
//! I-169: a node that knows of a member's exclusion takes part in no quorum that has both that member and a
//! fallback node. Also checked by the tests in the coordinator's `quorum/fallbacks.rs` and `quorum/route.rs`.

use super::*;
use crate::id::DirectoryId;
use crate::key::KeyspaceName;
use crate::ring::samples::{changed, entry, genesis, node, settled, some};
use crate::ring::{BadRingRecord, Change, ChangeId, HeldRemoval, MemberChange};

/// A cluster whose records are completed as the driver does.
struct Cluster {
    record: Record,
    silent: Vec<u8>,
}

impl Cluster {
    /// This many members in each data centre, numbered from 1.
    fn new(sizes: &[u8]) -> Cluster {
        let dcs = (1..).zip(sizes).flat_map(|(dc, size)| (0..*size).map(move |_| format!("dc{dc}")));
        let roster = (1..).zip(dcs).map(|(id, dc)| entry(id, &dc)).collect();
        Cluster { record: genesis(roster, 8), silent: Vec::new() }
    }

    fn is_silent(&self) -> impl Fn(&NodeId) -> bool + use<> {
        let silent = self.silent.clone();
        move |node| silent.contains(&node.0[0])
    }

    fn adopt(&mut self, mut next: Record) {
        next.track_confirmations(&self.record, self.is_silent(), |_| false);
        assert_eq!(Record::decode(&next.encode()).as_ref(), Ok(&next));
        self.record = next;
    }

    fn change(&mut self, change: &Change) {
        self.adopt(self.record.next(ChangeId(self.record.ring_version.0), change).unwrap().unwrap());
    }

    fn create(&mut self, replicas: u8, is_linearizable: bool) {
        let name = KeyspaceName::new("other").unwrap();
        let properties = some(|properties| properties.replicas = Some(Replicas::PerDc(replicas)));
        if is_linearizable {
            self.change(&Change::CreateLinearizable { name, properties });
        } else {
            self.change(&Change::CreateKeyspace { name, properties });
        }
    }

    /// Replaces a member, which is silent from now on at the latest, and moves what can move.
    fn replace(&mut self, id: u8) {
        self.silent.push(id);
        self.adopt(self.record.with_transitions(&[(node(id), MemberState::Replaced)]).unwrap());
        self.record = settled(self.record.clone(), &self.silent);
    }

    /// All members confirm that are not silent.
    fn confirm(&mut self) {
        let is_silent = self.is_silent();
        let is_live = |member: &Member| !is_silent(&member.node) && self.record.lists(member);
        self.adopt(self.record.with_confirmations(&is_silent, is_live).unwrap());
    }

    fn held(&self, id: u8) -> Option<HeldRemoval> {
        self.record.held_removal(&node(id), self.is_silent())
    }

    fn partners(&self, id: u8) -> Option<Vec<String>> {
        Some(self.held(id)?.partners.iter().map(ToString::to_string).collect())
    }
}

#[test]
fn member_is_removed_only_once_the_others_have_confirmed() {
    let mut cluster = Cluster::new(&[4]);
    cluster.replace(4);
    assert_eq!(cluster.partners(4).unwrap(), ["n1", "n2", "n3"]);
    assert_eq!(cluster.record.without_replaced(|_| true, cluster.is_silent()), None);
    cluster.confirm();
    cluster.adopt(cluster.record.without_replaced(|_| true, cluster.is_silent()).unwrap());
    assert_eq!(cluster.record.removed, [node(4)]);
    assert_eq!(cluster.record.confirmations, Confirmations::default());
}

#[test]
fn members_that_fall_silent_together_are_kept() {
    let mut cluster = Cluster::new(&[6]);
    cluster.silent = vec![5, 6];
    for id in [5, 6] {
        cluster.replace(id);
        cluster.confirm();
    }
    assert_eq!(cluster.partners(5).unwrap(), ["n6"]);
    assert_eq!(cluster.partners(6).unwrap(), ["n5"]);
}

#[test]
fn members_that_die_in_turn_are_all_removed() {
    let mut cluster = Cluster::new(&[6]);
    for id in [6, 5, 4] {
        cluster.replace(id);
        cluster.confirm();
    }
    let next = cluster.record.without_replaced(|_| true, cluster.is_silent()).unwrap();
    assert_eq!(next.removed, [4, 5, 6].map(node));
}

#[test]
fn partner_that_returns_releases_the_member_by_its_confirmation() {
    let mut cluster = Cluster::new(&[6]);
    cluster.silent = vec![5, 6];
    cluster.replace(5);
    cluster.replace(6);
    cluster.confirm();
    cluster.silent = vec![5];
    cluster.adopt(cluster.record.with_transitions(&[(node(6), MemberState::Serving)]).unwrap());
    assert!(!cluster.record.is_excluded(&node(6)));
    assert_eq!(cluster.partners(5).unwrap(), ["n6"]);
    cluster.confirm();
    assert_eq!(cluster.held(5), None);
}

#[test]
fn guard_counts_the_partners_that_each_level_needs() {
    // The members of each data centre, the replicas in each, the silent members, and whether n1 is kept.
    let table: [(&[u8], u8, &[u8], bool); 8] = [
        (&[5], 1, &[1], true),
        (&[5], 2, &[1], false),
        (&[5], 2, &[1, 2], true),
        (&[5, 5], 1, &[1], true),
        (&[5, 5], 3, &[1, 2], true),
        (&[5, 5], 3, &[1, 6], false),
        (&[5, 5], 3, &[1, 6, 7], false),
        (&[5, 5], 3, &[1, 6, 7, 8], true),
    ];
    for (sizes, replicas, silent, is_kept) in table {
        let mut cluster = Cluster::new(sizes);
        cluster.create(replicas, false);
        cluster.silent = silent.to_vec();
        assert_eq!(cluster.held(1).is_some(), is_kept, "before protocol 6: {sizes:?} {replicas} {silent:?}");
        cluster.replace(1);
        cluster.confirm();
        assert_eq!(cluster.held(1).is_some(), is_kept, "{sizes:?} {replicas} {silent:?}");
    }
}

#[test]
fn single_local_replica_of_a_linearizable_keyspace_holds_nobody() {
    let mut cluster = Cluster::new(&[4, 4, 4]);
    cluster.create(1, true);
    cluster.replace(1);
    cluster.confirm();
    assert_eq!(cluster.held(1), None);
}

#[test]
fn silent_member_is_judged_by_the_quorums_that_it_has_known() {
    let drop = Change::DropKeyspace { name: KeyspaceName::new("other").unwrap() };
    for (silent, is_kept) in [(vec![5], true), (vec![], false)] {
        let mut cluster = Cluster::new(&[5]);
        cluster.create(1, false);
        cluster.silent = silent;
        cluster.change(&drop);
        cluster.confirm();
        cluster.replace(5);
        cluster.confirm();
        assert_eq!(cluster.held(5).is_some_and(|held| held.is_quorum_alone), is_kept);
    }
}

#[test]
fn member_that_meets_a_default_write_level_is_not_removed_with_its_writes() {
    let table = [
        (Level::Count(1), Durability::Fsync, vec![8], true),
        (Level::LocalOne, Durability::Fsync, vec![8], true),
        (Level::Count(1), Durability::Interval, vec![8], false),
        (Level::Count(2), Durability::Fsync, vec![8], false),
        (Level::Count(2), Durability::Fsync, vec![4, 8], true),
        (Level::LocalQuorum, Durability::Fsync, vec![4, 8], false),
    ];
    for (write, durability, silent, is_held) in table {
        // One silent member in each data centre is a majority of neither, nor of both.
        let mut cluster = Cluster::new(&[4, 4]);
        let properties = some(|properties| {
            properties.write = Some(write);
            properties.durability = Some(durability);
        });
        cluster.change(&Change::AlterKeyspace { name: KeyspaceName::default(), properties });
        cluster.silent = silent;
        cluster.replace(8);
        cluster.confirm();
        assert_eq!(cluster.held(8).is_some(), is_held, "{write:?} {durability:?}");
    }
}

#[test]
fn lost_directory_is_a_partner_of_the_members_that_were_silent() {
    let wiped = Member { node: node(1), folder: DirectoryId([9; 16]) };
    let losses: [&dyn Fn(&mut Cluster); 2] =
        [&|cluster| cluster.change(&Change::Rejoin { member: wiped }), &|cluster| {
            cluster.adopt(changed(&cluster.record, 1, MemberChange::RemoveDead))
        }];
    for lose in losses {
        for (silent, lost_directories) in [(vec![6], Some(1)), (vec![], None)] {
            let mut cluster = Cluster::new(&[6]);
            cluster.silent = silent;
            lose(&mut cluster);
            cluster.confirm();
            assert_eq!(cluster.record.confirmations.is_empty(), lost_directories.is_none());
            cluster.replace(6);
            cluster.confirm();
            assert_eq!(cluster.held(6).map(|held| held.lost_directories), lost_directories);
        }
    }
}

#[test]
fn leaving_member_is_excluded_only_once_it_is_silent() {
    let mut cluster = Cluster::new(&[5]);
    cluster.adopt(changed(&cluster.record, 5, MemberChange::Remove));
    assert_eq!(cluster.record.with_confirmations(cluster.is_silent(), |_| true), None);
    cluster.silent = vec![4, 5];
    cluster.confirm();
    assert!(cluster.record.is_excluded(&node(5)));
    cluster.confirm();
    assert_eq!(cluster.partners(5).unwrap(), ["n4"]);
}

#[test]
fn leaving_member_that_returns_counts_again_until_its_next_silence() {
    let mut cluster = Cluster::new(&[5]);
    cluster.adopt(changed(&cluster.record, 5, MemberChange::Remove));
    cluster.silent = vec![5];
    cluster.confirm();
    cluster.silent.clear();
    cluster.confirm();
    assert!(!cluster.record.is_excluded(&node(5)));
    cluster.silent = vec![4, 5];
    cluster.confirm();
    cluster.confirm();
    assert_eq!(cluster.partners(5).unwrap(), ["n4"], "the earlier confirmation of n4 no longer counts");
}

#[test]
fn exclusion_starts_a_new_epoch_for_every_key() {
    let before = genesis((1..=6).map(|id| entry(id, "dc1")).collect(), 8);
    let mut record = before.with_transitions(&[(node(6), MemberState::Replaced)]).unwrap();
    record.track_confirmations(&before, |_| true, |_| false);
    for partition in (0..8).map(PartitionId) {
        assert_eq!(record.partition_epoch(partition), record.ring_version);
    }
}

/// A record whose only standing is that of the excluded member 4.
fn with_one_exclusion() -> Record {
    let before = genesis((1..=4).map(|id| entry(id, "dc1")).collect(), 8);
    let mut record = before.with_transitions(&[(node(4), MemberState::Replaced)]).unwrap();
    let is_silent = |other: &NodeId| *other == node(4);
    record.track_confirmations(&before, is_silent, |_| false);
    record.with_confirmations(is_silent, |member| !is_silent(&member.node)).unwrap()
}

/// A record in format 8, with these encoded confirmations.
fn format_8(record: &Record, confirmations: &[u8]) -> Vec<u8> {
    let format_2 = Record { mac_keys: record.mac_keys.clone(), ..record.redacted() }.encode();
    [&[8], &format_2[1..], b"\x00\x00\x00\x00\x00", confirmations].concat()
}

#[test]
fn format_8_is_format_7_followed_by_the_confirmations() {
    let record = with_one_exclusion();
    let golden = [&[2, 1][..], &[4; 32], b"\x03dc1\x01\x01\x02\x02\x02"].concat();
    assert_eq!(record.encode(), format_8(&record, &golden));
    assert_eq!(record.redacted().encode()[0], 2, "clients receive no confirmations");
    for end in 0..golden.len() {
        assert_eq!(Record::decode(&format_8(&record, &golden[..end])), Err(BadRingRecord::Malformed));
    }
}

#[test]
fn format_8_needs_confirmations_of_earlier_versions() {
    let record = with_one_exclusion();
    assert_eq!(Record::decode(&format_8(&record, &[2, 0])), Err(BadRingRecord::Malformed));
    for (asked_at, confirmed, excluded_at) in [(9, 1, 2), (2, 3, 2), (2, 1, 3)] {
        let bytes = [&[asked_at, 1][..], &[4; 32], b"\x03dc1", &[confirmed, 1, excluded_at, 2, 2]].concat();
        let error = Record::decode(&format_8(&record, &bytes)).unwrap_err().to_string();
        assert!(error.contains("a later ring version"), "{error}");
    }
}
