//! Typed commands in a linearizable keyspace.

use super::*;
use anser_machine::Op;
use anser_model::token::RevisionToken;
use anser_model::types::operation::{
    Collection, Expiry, Image, KeyCommand, Kind, SetCommand, StreamCommand, StreamHeader, StreamRecord,
    TransactionCommand, Value,
};
use anser_proto::client::{ContextArg, GetRequest, PutRequest};
use anser_proto::replace;

fn add(member: impl Into<Bytes>) -> Command {
    Command::Set(SetCommand::Add(vec![member.into()]))
}

#[test]
fn fast_read_evaluates_each_command() {
    let mut bank = Bank::new();
    assert_eq!(bank.execute(add("x")), Reply::Integer(1));
    let mut request = bank.request(Command::Set(SetCommand::Length));
    request
        .request
        .commands
        .extend([KeyCommand::Kind, KeyCommand::Require(None), KeyCommand::Kind].map(Command::Key));
    let Outcome::Executed(executed) = outcome(&bank.run_request(request)) else { panic!("the read failed") };
    assert!(matches!(
        executed.replies.as_slice(),
        [Reply::Integer(1), Reply::Kind(Some(Kind::Set)), Reply::ConditionFailed { .. }, Reply::Skipped]
    ));
    assert_eq!(bank.counted(RegisterCount::FastRead), 1);
}

#[test]
fn commands_are_counted_and_limited_by_their_effect_and_size() {
    let mut bank = Bank::new();
    for command in [add("x"), Command::Set(SetCommand::Length), Command::Key(KeyCommand::Delete)] {
        bank.execute(command);
    }
    let op = |count: &Count| if let Count::Request { op, .. } = count { Some(*op) } else { None };
    assert_eq!(bank.rig.counts.iter().filter_map(op).collect::<Vec<_>>(), [Op::Put, Op::Get, Op::Delete]);
    let sent = bank.start(add(vec![0; VALUE_BYTES_MAX + 1]));
    assert!(matches!(outcome(&sent), Outcome::Failed(Failure::ValueTooLarge { .. })));
}

#[test]
fn proposal_takes_few_requests_whose_replies_may_be_large() {
    let mut bank = Bank::new();
    let first = bank.start(add("x"));
    for _ in 0..11 {
        bank.start(Command::Set(SetCommand::Members));
    }
    assert_eq!(bank.finish(first).len(), 12);
    assert_eq!([9, 3].map(|size| bank.counted(RegisterCount::Batch(size))), [1; 2]);
}

#[test]
fn crash_of_the_proposer_between_commands_does_not_make_the_next_one_unknown() {
    let mut bank = Bank::with_proposers(3, [2, 1, 3]);
    assert_eq!(labels(&bank.start(add("x"))), [(2, "forward_execute")]);
    let sent = bank.pass_unanswered(forwarding::PATIENCE_US);
    assert_eq!(reply(&bank.run(sent, |(n, _)| n == 2)), Reply::Integer(1));
}

#[test]
fn context_of_a_collection_has_its_revision_but_is_read_only() {
    let mut bank = Bank::new();
    bank.execute(add("x"));
    let keyspace = name_of("bank");
    let key = bank.key.clone();
    let sent = bank.rig.get(GetRequest { keyspace: keyspace.clone(), key: key.clone(), level: None });
    let Outcome::Get(got) = outcome(&bank.finish(sent)) else { panic!("the get failed") };
    assert!(RevisionToken::peek(&got.context).is_some_and(|token| token.0.is_some()));
    let with = |context| PutRequest { keyspace: keyspace.clone(), key: key.clone(), context, ..put(9, "v") };
    let sent = bank.rig.put(with(ContextArg::Token(got.context.clone())));
    assert!(matches!(outcome(&sent), Outcome::Failed(Failure::BadContext(why)) if why.contains("read-only")));
    let sent = bank.rig.put(with(replace::context(Some(&got.context))));
    assert!(matches!(outcome(&bank.finish(sent)), Outcome::Put(_)));
}

/// I-265: no stream enters an available keyspace.
#[test]
fn streams_need_a_linearizable_keyspace() {
    let value = Value::Collection(Collection::stream([StreamRecord::Header(StreamHeader::default())]));
    let copy = Command::Key(KeyCommand::Write { value, expiry: Expiry::Never });
    let step = Command::from(TransactionCommand::Apply { guess: Image::default().digest() });
    let refusal = |bank: &mut Bank, request| {
        let sent = bank.send(request);
        let (1, Outcome::Failed(failure)) = (sent.len(), outcome(&sent)) else { panic!("{sent:?}") };
        failure
    };
    for commands in [vec![StreamCommand::Length.into()], vec![copy.clone()], vec![step, copy]] {
        let mut bank = Bank::new();
        let mut request = bank.request(Command::Get);
        request.request.commands = commands;
        let available = ExecuteRequest { keyspace: name_of("default"), ..request.clone() };
        assert_eq!(refusal(&mut bank, available), Failure::NotLinearizable);
        assert!(matches!(outcome(&bank.run_request(request)), Outcome::Executed(_)));
    }
}
