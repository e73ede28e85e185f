//! Tests of requests whose replies are kept.

use super::*;
use anser_machine::{Event, Fact};
use anser_model::state::register::{KEPT_BYTES_PER_RECEIVER_MAX, Keeping, ReplyConfirmation};
use anser_model::types::operation::StringCommand;
use anser_proto::Version;

const TAKE: Command = Command::String(StringCommand::GetAndDelete);

impl Bank {
    fn kept_request(&mut self) -> ExecuteRequest {
        let mut take = self.request(TAKE);
        let keeping = Keeping { first: take.request.issued, until: Hlc::from_ms(WALL_MS + 60_000) };
        take.request.extension.get_or_insert_default().keeping = Some(keeping);
        take
    }

    /// Takes a value that fills the client's share, and returns the request that confirms it.
    fn fill_share(&mut self) -> ExecuteRequest {
        self.execute(write(vec![0; KEPT_BYTES_PER_RECEIVER_MAX], Expiry::Never));
        let take = self.kept_request();
        let confirmation =
            ReplyConfirmation { hash: take.request.rid.sequential_hash(), latest: take.request.issued };
        assert!(matches!(reply(&self.run_request(take.clone())), Reply::Bytes(_)));
        self.log.clear();
        ExecuteRequest { request: Request::confirming(vec![confirmation]), ..take }
    }
}

#[test]
fn extension_is_refused_before_protocol_7() {
    let mut bank = owned();
    bank.rig.handle(Event::Fact(Fact::ClusterProtocol(Version::SIX)));
    let take = bank.kept_request();
    assert_eq!(outcome(&bank.run_request(take)), Outcome::Failed(Objection::ExtensionUnsupported.into()));
}

#[test]
fn extension_is_accepted_once_another_member_has_saved_protocol_7() {
    let stored = Fact::ClusterProtocol(Version::SIX);
    let reported = Fact::ReportedProtocol(Version::SEVEN);
    for facts in [vec![&stored, &reported], vec![&stored, &reported, &stored]] {
        let mut bank = owned();
        for fact in facts {
            bank.rig.handle(Event::Fact(fact.clone()));
        }
        let take = bank.kept_request();
        assert_eq!(reply(&bank.run_request(take)), Reply::Bytes("1".into()));
    }
}

#[test]
fn retry_below_the_gc_floor_is_asked_for_a_later_timestamp() {
    let mut bank = owned();
    bank.floor = Hlc::from_ms(WALL_MS + 5);
    let mut take = bank.kept_request();
    take.request.retry = true;
    let Outcome::Failed(Failure::BadClock { node_ms }) = outcome(&bank.run_request(take.clone())) else {
        panic!("the timestamp was not refused")
    };
    take.request.issued = Hlc::from_ms(node_ms);
    assert_eq!(reply(&bank.run_request(take)), Reply::Bytes("1".into()));
}

#[test]
fn withheld_calls_wait_without_rounds_until_a_confirmation_overtakes_them() {
    const WITHHELD: usize = 100;
    let mut bank = owned();
    let confirmation = bank.fill_share();
    for _ in 0..WITHHELD {
        let take = bank.kept_request();
        assert!(bank.run_request(take).is_empty());
    }
    bank.log.clear();
    assert!(bank.pass(100_000).is_empty());
    assert_eq!(bank.log, []);
    assert_eq!(number(bank.execute(INCREMENT)), 1, "other writes continue");

    assert_eq!(bank.run_request(confirmation).len(), 1 + WITHHELD);
    bank.assert_idle();
}

#[test]
fn withheld_call_is_proposed_again_since_another_proposer_may_have_made_room() {
    let mut bank = owned();
    let confirmation = bank.fill_share();
    let take = bank.kept_request();
    assert!(bank.run_request(take).is_empty());
    let proposer = bank.proposer(bank.owner);
    bank.registers.get_mut(&1).unwrap().propose(&proposer, None, &[confirmation.request]);
    assert_eq!(reply(&bank.pass(500_000)), Reply::Nil);
}

#[test]
fn request_of_tombstone_gc_for_kept_replies_goes_to_the_usual_proposer() {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    let request = ExecuteRequest { request: Request::confirming(Vec::new()), ..bank.request(Command::Get) };
    let shard = Address { node: node(1), role: Role::Replica, slot: 0 };
    let sent = bank.rig.ask(shard, Body::ForwardExecute(Box::new(request)));
    assert_eq!(labels(&sent), [(2, super::forwarding::FORWARD)]);
}
