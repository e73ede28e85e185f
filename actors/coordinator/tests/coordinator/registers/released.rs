//! Puts, deletes and gets in a linearizable keyspace.

use super::*;
use anser_machine::{Op, OutcomeKind};
use anser_model::Level;
use anser_model::types::operation::Revision;
use anser_proto::client::{ContextArg, GetReply, GetRequest, PutRequest};
use anser_proto::consensus::mismatch::Mismatch;
use anser_proto::replace;

fn put_request(bank: &mut Bank, value: &'static str, context: ContextArg) -> PutRequest {
    bank.requests += 1;
    PutRequest { keyspace: name_of("bank"), key: bank.key.clone(), context, ..put(bank.requests, value) }
}

/// The token of a successful write.
fn store(bank: &mut Bank, request: PutRequest) -> Result<String, Failure> {
    let sent = bank.rig.put(request);
    match outcome(&bank.finish(sent)) {
        Outcome::Put(reply) => Ok(reply.context),
        Outcome::Failed(failure) => Err(failure),
        other => panic!("{other:?}"),
    }
}

fn put_with(bank: &mut Bank, value: &'static str, context: ContextArg) -> Result<String, Failure> {
    let request = put_request(bank, value, context);
    store(bank, request)
}

fn read(bank: &mut Bank) -> GetReply {
    let request =
        GetRequest { keyspace: name_of("bank"), key: bank.key.clone(), level: Some(Level::Count(1)) };
    let sent = bank.rig.get(request);
    let Outcome::Get(reply) = outcome(&bank.finish(sent)) else { panic!("the get failed") };
    assert_eq!((reply.receipt.answered, reply.receipt.level), (2, Level::Quorum), "the level is ignored");
    reply
}

#[test]
fn token_makes_a_write_conditional_on_its_revision_or_on_absence() {
    let mut bank = Bank::new();
    let absent = read(&mut bank).context;
    let written = put_with(&mut bank, "a", ContextArg::Token(absent.clone())).unwrap();
    let found = read(&mut bank);
    let revision = bank.registers[&1].entry().unwrap().revision;
    let dot = found.versions[0].dot;
    assert_eq!((found.context, dot.actor.node, Revision(dot.counter)), (written.clone(), node(0), revision));
    let mismatch = |current| Err(Failure::RevisionMismatch(Mismatch(current)));
    assert_eq!(put_with(&mut bank, "b", ContextArg::Token(absent.clone())), mismatch(Some(revision)));
    let delete = PutRequest {
        body: anser_model::VersionBody::Tombstone,
        ..put_request(&mut bank, "", ContextArg::Token(written.clone()))
    };
    assert_eq!(store(&mut bank, delete), Ok(absent));
    assert_eq!(put_with(&mut bank, "c", ContextArg::Token(written)), mismatch(None));
    assert_eq!(bank.counted(RegisterCount::ConditionFailed), 2);
    let is_delete = |count: &&Count| {
        matches!(count, Count::Request { op: Op::Delete, keyspace: Some(BANK), outcome: OutcomeKind::Ok, .. })
    };
    assert_eq!(bank.rig.counts.iter().filter(is_delete).count(), 1);
}

#[test]
fn blind_and_replacing_puts_are_unconditional() {
    let mut bank = Bank::new();
    let stale = read(&mut bank).context;
    for (value, context) in
        [("a", ContextArg::Blind), ("b", replace::context(None)), ("c", replace::context(Some(&stale)))]
    {
        put_with(&mut bank, value, context).unwrap();
        assert_eq!(read(&mut bank).versions[0].value, value);
    }
}

#[test]
fn expiry_is_passed_to_the_proposal() {
    let table = [
        (None, Expiry::KeyspaceDefault),
        (Some(replace::EXPIRES_NEVER), Expiry::Never),
        (Some(7), Expiry::AtMs(7)),
    ];
    for (expires, expiry) in table {
        let mut bank = Bank::new();
        let request = PutRequest { expires, ..put_request(&mut bank, "v", ContextArg::Blind) };
        assert_eq!(attempts(&bank.rig.put(request)[0])[0].commands, [write("v", expiry)]);
    }
}

#[test]
fn siblings_and_foreign_tokens_are_refused() {
    let mut bank = Bank::new();
    let causal = anser_model::Token::of(&KeyState::default()).seal(&MAC_KEY, BANK, &bank.key);
    for context in [ContextArg::Sibling, replace::context(Some(&causal)), ContextArg::Token(causal)] {
        assert!(matches!(put_with(&mut bank, "v", context), Err(Failure::BadContext(_))));
    }
    assert!(bank.log.is_empty());
}

#[test]
fn put_from_a_coordinator_with_an_older_ring_is_proposed_here() {
    let mut bank = Bank::with_proposers(3, [3, 2, 1]);
    let request = put_request(&mut bank, "v", ContextArg::Blind);
    let sent = bank.rig.forwarded(request);
    let Outcome::Put(reply) = outcome(&bank.finish(sent)) else { panic!("the put failed") };
    assert_eq!((reply.receipt.replicas, reply.receipt.durable), (3, 2));
}
