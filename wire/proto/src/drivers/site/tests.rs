//! Tests of the choice of a site. Candidates 0 to 2 are at home, 3 to 5 in `b`, and 6 to 8 in `c`.
//!
//! I-234: a request at a local level leaves its serving site only if that has failed, and never with
//! `site_failover = false`.
//!
//! I-236: a client returns only when its own site has its acknowledged writes. After the faults, it does so
//! under steady writes. Also checked by the simulator's `clients_return_home`.

use super::NodeHealth::{Overloaded, Silent, Up};
use super::*;
use crate::drivers::retry::Attempt;
use anser_model::ring::{ClusterSpec, DcName, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, KeyspaceName, Level, Member, NodeId};
use std::time::Duration;

const NOW: Duration = Duration::from_secs(10);
const UNAVAILABLE: Attempt = Attempt::Unavailable { needed: 2, alive: 1 };

fn site_of(candidate: usize) -> DcName {
    DcName::new(["home", "b", "c"][candidate / 3]).unwrap()
}

fn record() -> Record {
    let entry = |id: u8| RosterEntry {
        member: Member { node: NodeId([id + 1; 16]), folder: DirectoryId([id + 1; 16]) },
        name: NodeName::new(format!("n{id}")).unwrap(),
        dc: site_of(id.into()),
        zone: ZoneName::new("a").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let spec = ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "test".into(),
        roster: (0..9).map(entry).collect(),
        partitions: 8,
        seed: 7,
        mac_key: [0; 32],
    };
    Record::genesis(spec).unwrap()
}

struct Rig {
    choice: SiteChoice,
    health: [NodeHealth; 9],
    has_replicas: [bool; 3],
    may_fail_over: bool,
}

impl Rig {
    fn new(home: [NodeHealth; 3]) -> Rig {
        let mut health = [Up; 9];
        health[..3].copy_from_slice(&home);
        Rig { choice: SiteChoice::default(), health, has_replicas: [true; 3], may_fail_over: true }
    }

    /// A client that has failed over to `b` with one request, and whose home is up again.
    fn failed_over(usage: SiteUse) -> Rig {
        let mut rig = Rig::new([Silent; 3]);
        let mut request = rig.send(usage, 3);
        assert_eq!(rig.succeed(&request, 3), None);
        assert_eq!(
            rig.choice.take_change(),
            Some(SiteChange::FailedOver { from: site_of(0), to: site_of(3) })
        );
        rig.choice.end(&mut request);
        rig.health = [Up; 9];
        rig
    }

    fn returning() -> Rig {
        let mut rig = Rig::failed_over(SiteUse::LocalWrite);
        assert_eq!(rig.confirm(), Some(SiteChange::Returning(site_of(3))));
        rig
    }

    fn pick(&mut self, request: &mut SiteRequest) -> Option<usize> {
        let sites = [0, 3, 6].map(site_of);
        let candidate = |n: usize| SiteCandidate {
            site: &sites[n / 3],
            has_replicas: self.has_replicas[n / 3],
            health: self.health[n],
        };
        let candidates: Vec<_> = (0..9).map(candidate).collect();
        let policy = SitePolicy { home: &sites[0], may_fail_over: self.may_fail_over };
        self.choice.pick(request, policy, &candidates)
    }

    /// Starts a request whose first choice is `candidate`, which must be allowed.
    fn send(&mut self, usage: SiteUse, candidate: usize) -> SiteRequest {
        let mut request = SiteRequest::new(usage);
        request.next = candidate;
        assert_eq!(self.pick(&mut request), Some(candidate));
        request
    }

    fn pick_after(&mut self, attempts: &[Attempt]) -> Option<usize> {
        let mut request = SiteRequest::new(SiteUse::LocalRead);
        for (candidate, attempt) in attempts.iter().enumerate() {
            request.record(candidate, attempt);
        }
        request.next = 3;
        self.pick(&mut request)
    }

    fn succeed(&mut self, request: &SiteRequest, candidate: usize) -> Option<DcName> {
        let site = site_of(candidate);
        let ack = Acknowledgement { site: &site, level: Some(Level::LocalQuorum), is_sloppy: false };
        self.choice.on_success(request, &site_of(0), ack, NOW)
    }

    fn query(&self) -> HomeQuery {
        self.choice.query(&KeyspaceName::default(), &record(), NOW * 2).unwrap()
    }

    fn confirm(&mut self) -> Option<SiteChange> {
        let query = self.query();
        self.choice.on_confirmed(&query, NOW);
        self.choice.take_change()
    }
}

#[test]
fn request_leaves_only_a_site_that_has_failed() {
    for (health, attempts, leaves) in [
        ([Silent; 3], vec![], true),
        ([Up, Silent, Silent], vec![UNAVAILABLE], true),
        ([Up, Silent, Silent], vec![Attempt::TIMED_OUT], true),
        ([Up; 3], vec![Attempt::NotReady; 3], true),
        ([Up, Silent, Silent], vec![], false),
        ([Silent, Up, Up], vec![Attempt::TIMED_OUT; 3], false),
        ([Up; 3], vec![Attempt::Overloaded; 3], false),
        ([Up, Silent, Silent], vec![Attempt::Overloaded], false),
        ([Overloaded, Silent, Silent], vec![Attempt::TIMED_OUT; 3], false),
    ] {
        let expected = if leaves { 3 } else { 0 };
        assert_eq!(Rig::new(health).pick_after(&attempts), Some(expected), "{health:?} {attempts:?}");
    }
}

#[test]
fn without_failover_only_global_writes_leave_home() {
    let mut rig = Rig { may_fail_over: false, ..Rig::new([Silent; 3]) };
    assert_eq!(rig.pick_after(&[]), Some(0));
    let write = rig.send(SiteUse::GlobalWrite, 3);
    assert_eq!(rig.succeed(&write, 3), None);
    assert_eq!(rig.choice.remote_site(), None);
}

#[test]
fn failover_skips_a_site_without_replicas_and_needs_a_success() {
    let mut rig = Rig { has_replicas: [true, false, true], ..Rig::new([Silent; 3]) };
    assert_eq!(rig.pick_after(&[]), Some(6));
    assert_eq!(rig.choice.remote_site(), None);
}

#[test]
fn client_stays_away_until_the_serving_site_fails() {
    let mut rig = Rig::failed_over(SiteUse::GlobalWrite);
    assert_eq!(rig.pick(&mut SiteRequest::new(SiteUse::LocalRead)), Some(3));
    rig.health[3..6].fill(Silent);
    let read = rig.send(SiteUse::LocalRead, 0);
    rig.succeed(&read, 0);
    assert_eq!(rig.choice.take_change(), Some(SiteChange::FailedOver { from: site_of(3), to: site_of(0) }));
    assert_eq!(rig.choice.remote_site(), None);
}

#[test]
fn writes_that_race_with_a_failover_are_copied_to_the_serving_site() {
    let mut rig = Rig::new([Silent; 3]);
    let [at_home, first, second] = [0, 3, 6].map(|candidate| rig.send(SiteUse::LocalWrite, candidate));
    assert_eq!(rig.succeed(&first, 3), None);
    assert_eq!(rig.succeed(&second, 6), Some(site_of(3)));
    assert_eq!(rig.succeed(&at_home, 0), Some(site_of(3)));
}

#[test]
fn return_copies_new_writes_and_awaits_those_in_flight() {
    let mut rig = Rig::returning();
    assert_eq!(rig.query().request.age_ms, Some(9_990));
    let mut write = rig.send(SiteUse::LocalWrite, 3);
    let mut cancelled = rig.send(SiteUse::LocalWrite, 4);
    assert_eq!(rig.confirm(), None);
    assert!(!rig.choice.hold(NOW).is_zero() && rig.choice.hold(NOW * 2).is_zero());
    rig.choice.end(&mut cancelled);
    assert_eq!(rig.succeed(&write, 3), Some(site_of(0)));
    rig.choice.on_copy_ended(true, NOW);
    rig.choice.end(&mut write);
    assert_eq!(rig.choice.take_change(), Some(SiteChange::Returned(site_of(3))));
    assert!(rig.choice.hold(NOW).is_zero());
}

#[test]
fn failed_copy_voids_the_earlier_evidence() {
    let mut rig = Rig::returning();
    let outdated = rig.query();
    rig.choice.on_copy_ended(false, NOW);
    assert_eq!(rig.confirm(), Some(SiteChange::Returning(site_of(3))));
    rig.choice.on_confirmed(&outdated, NOW);
    assert_eq!(rig.choice.take_change(), None);
    assert_eq!(rig.confirm(), Some(SiteChange::Returned(site_of(3))));
}

#[test]
fn sloppy_write_continues_the_return_with_the_fallback_nodes() {
    let mut rig = Rig::returning();
    assert!(!rig.query().request.has_weak_writes);
    let write = rig.send(SiteUse::LocalWrite, 3);
    let site = site_of(3);
    let ack = Acknowledgement { site: &site, level: Some(Level::LocalQuorum), is_sloppy: true };
    assert_eq!(rig.choice.on_success(&write, &site_of(0), ack, NOW), Some(site_of(0)));
    assert!(rig.choice.is_returning() && rig.query().request.has_weak_writes);
}

#[test]
fn confirmation_needs_a_majority_of_the_home_replicas() {
    let query = Rig::returning().query();
    let confirms = |ids: [u8; 2], home: &str| {
        query.is_confirmed_by(&ids.map(|id| NodeId([id; 16])), &DcName::new(home).unwrap(), &record())
    };
    assert!(confirms([1, 3], "home"));
    assert!(!confirms([1, 4], "home"));
    assert!(!confirms([1, 3], "removed"));
}

#[test]
fn return_awaits_the_success_of_a_deferred_copy() {
    for is_copied in [true, false] {
        let mut rig = Rig::returning();
        assert!(!rig.choice.defer_copy(&site_of(6)), "reads would miss the write");
        assert!(rig.choice.defer_copy(&site_of(3)));
        assert_eq!(rig.confirm(), None);
        rig.choice.on_deferred_copy_ended(is_copied, NOW);
        assert_eq!(rig.choice.remote_site().is_none(), is_copied);
    }
}

#[test]
fn simultaneous_timeouts_do_not_fail_a_site_at_once() {
    for (failing_ms, is_connected, expected) in [(1, true, 0), (1_000, true, 3), (1, false, 3)] {
        let health = NodeHealth::after_failure(Duration::from_millis(failing_ms), is_connected);
        assert_eq!(Rig::new([health; 3]).pick_after(&[Attempt::TIMED_OUT]), Some(expected));
    }
}
