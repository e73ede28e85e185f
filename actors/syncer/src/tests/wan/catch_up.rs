//! The passes that prove to a returning client that this node has caught up.
//!
//! I-238: a catch-up vouches only for writes from before its start, and reads a member of every quorum.
//!
//! I-239: a node's repairs for returning clients do not grow with their number.

use super::*;
use anser_model::KeyspaceName;
use anser_proto::quorum::catch_up::CatchUpRequest;

const TREES: usize = PARTITIONS as usize;

impl Rig {
    /// Asks for the writes that dc2 had acknowledged by `since_ms`.
    fn has_caught_up(&mut self, since_ms: u64, has_weak_writes: bool) -> bool {
        self.ask_to_catch_up(since_ms, has_weak_writes, false)
    }

    fn ask_to_catch_up(&mut self, since_ms: u64, has_weak_writes: bool, is_for_site: bool) -> bool {
        let request = CatchUpRequest {
            keyspace: KeyspaceName::default(),
            from: DcName::new("dc2").unwrap(),
            ring_version: ring().ring_version,
            age_ms: Some(self.ms - since_ms),
            has_weak_writes,
            is_for_site,
        };
        let envelope = Envelope {
            from: Address { node: ME, role: Role::Session, slot: 0 },
            to: syncer_of(ME),
            op: OpId { generation: 9, seq: 0 },
            ring_version: RingVersion(0),
            deadline: Tick(u64::MAX),
            body: Body::Client(ClientRequest::CatchUp(Box::new(request))),
        };
        let mut sent = step(&mut self.syncer, self.ms, Some(Event::Message(envelope)));
        let at = sent.iter().position(|sent| sent.to.role == Role::Session).unwrap();
        let Body::ClientReply(reply) = sent.remove(at).body else { panic!("not a reply") };
        self.dispatch(sent);
        reply.outcome == Outcome::CaughtUp(true)
    }

    /// Completes the repairs from the `nth` on, and those that follow them.
    fn finish_from(&mut self, mut nth: usize) {
        while nth < self.started.len() {
            self.finish(nth, 0);
            nth += 1;
        }
    }
}

fn idle_rig() -> Rig {
    let mut rig = Rig::new(&[]);
    rig.pass(1_000);
    rig
}

#[test]
fn clients_share_a_pass_that_covers_only_earlier_writes() {
    let mut rig = idle_rig();
    for _ in 0..1_000 {
        assert!(!rig.has_caught_up(500, false));
    }
    rig.pass(1_000);
    rig.finish_from(0);
    assert!(rig.has_caught_up(500, false));
    assert!(!rig.has_caught_up(1_500, false));
    assert_eq!(rig.started.len(), 2 * TREES, "two of three sources, and no second pass yet");
    rig.pass(5_000);
    assert!(!rig.has_caught_up(1_500, false));
    rig.finish_from(2 * TREES);
    assert!(rig.has_caught_up(1_500, false));
}

#[test]
fn pass_needs_a_source_from_every_quorum() {
    let mut rig = idle_rig();
    rig.set_states(&[5, 6], PeerState::Dead);
    rig.has_caught_up(500, false);
    rig.finish_from(0);
    assert!(!rig.has_caught_up(500, false));
    rig.set_states(&[6], PeerState::Dead);
    rig.pass(500);
    rig.finish_from(TREES);
    assert!(rig.has_caught_up(500, false));
}

#[test]
fn pass_for_weak_writes_reads_every_live_source_after_its_start() {
    let mut rig = idle_rig();
    rig.has_caught_up(500, false);
    let earlier = rig.started.len();
    rig.pass(1_000);
    rig.has_caught_up(1_500, true);
    rig.finish_from(0);
    assert!(rig.has_caught_up(1_500, true));
    assert_eq!(rig.started.len(), earlier + 3 * TREES);
}

/// Runs a pass over 1,024 partitions for 4 s. Each repair takes 200 ms, and fetches `bytes`.
fn distant_pass(bytes: u64) -> Rig {
    let mut rig = idle_rig();
    let members = (1..=6).map(|n| (node(n), if n <= 3 { "dc1" } else { "dc2" }));
    rig.fact(Fact::RingAdopted(ring_with(members.collect(), 1_024)));
    rig.has_caught_up(500, false);
    let mut finished = 0;
    for _ in 0..4_000 {
        rig.ms += 1;
        while rig.started.get(finished).is_some_and(|started| started.ms + 200 <= rig.ms) {
            rig.finish(finished, bytes);
            finished += 1;
        }
        rig.deliver(None);
    }
    rig
}

#[test]
fn pass_runs_many_repairs_at_once_only_while_they_fetch_little() {
    assert!(distant_pass(0).has_caught_up(500, false));
    assert_eq!(distant_pass(1 << 20).syncer.anti_entropy().repairs_in_flight(), 14);
}

#[test]
fn node_answers_for_its_site_once_a_majority_has_reported() {
    let mut rig = idle_rig();
    let is_question = |(_, notice): &(u8, SyncReply)| matches!(notice, SyncReply::CatchUpWanted(_));
    rig.has_caught_up(500, false);
    rig.finish_from(0);
    assert!(!rig.ask_to_catch_up(500, false, true) && !rig.ask_to_catch_up(500, false, true));
    let (_, question) = rig.notices.iter().find(|sent| is_question(sent)).cloned().unwrap();
    assert_eq!(rig.recipients(&question), [2, 3]);

    let SyncReply::CatchUpWanted(asked) = question.clone() else { panic!("not a question") };
    rig.ms += 300;
    rig.notify(2, question);
    let report = SyncReply::CaughtUp { asked, age_us: 300_000 };
    assert_eq!(rig.recipients(&report), [2]);

    // The same report from node 2 vouches for the time up to 300 ms before the question.
    let asked_peer = Envelope { to: syncer_of(node(2)), ..rig.started[0].request.clone() };
    rig.deliver(answer(&asked_peer, Body::Synced(report)));
    assert!(rig.ask_to_catch_up(500, false, true));
    assert!(!rig.ask_to_catch_up(800, false, true));
}
