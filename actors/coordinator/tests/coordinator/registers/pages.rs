//! Paged collections whose pages are missing, and the refusal of page keys and commands to clients.

use super::*;
use anser_model::state::register::Paging;
use anser_model::types::operation::{KeyCommand, PageCommand, SetCommand};
use anser_model::types::pages::{PAGE_KEY_PREFIX, PageId, PageRef, PageSizes, Pages};
use anser_proto::client::ClientReply;
use anser_proto::consensus::register::ExecuteReply;

const POP: Command = Command::Set(SetCommand::Pop(1));

/// A set that node 1 owns. No replica has its only page.
pub(super) fn without_its_page() -> Bank {
    let mut bank = owned();
    bank.execute(Command::Key(KeyCommand::Delete));
    let mut register = bank.merged(&[1]);
    let proposer = bank.proposer(bank.owner);
    let paging = Paging {
        sizes: Some(PageSizes { unpaged_bytes: 0, ..PageSizes::default() }),
        pages: &Pages::default(),
    };
    let add = bank.request(Command::Set(SetCommand::Add(vec!["member".into()]))).request;
    register.propose_paged(&proposer, None, &[add], paging);
    let flush = register.backing().unwrap().frozen.as_ref().unwrap().flush;
    let tree = Some(PageRef { id: PageId { flush, hash: [0; 16] }, height: 0, tuples: 1, bytes: 30 });
    register.propose(&proposer, None, &[bank.request(PageCommand::Install { flush, tree }.into()).request]);
    bank.merge_into(&[1, 2, 3], &register);
    bank
}

/// Answers a load through consensus with "absent", and returns the outcomes that follow.
fn report_missing(bank: &mut Bank, load: &Envelope) -> Vec<Outcome> {
    let executed = ExecuteReply {
        replies: vec![Reply::Value(None)],
        replicas: 3,
        durable: 2,
        fallbacks: 0,
        ring_version: RingVersion(1),
    };
    let sent = bank.rig.answer(
        load,
        Body::ForwardPutReply(ClientReply { clock: Hlc(0), outcome: Outcome::Executed(executed) }),
    );
    let mut sent = bank.finish(sent);
    sent.extend(bank.pass(50_000));
    outcomes_of(sent)
}

fn outcomes_of(sent: Vec<Envelope>) -> Vec<Outcome> {
    let outcome = |message: Envelope| match message.body {
        Body::ClientReply(reply) => reply.outcome,
        other => panic!("{other:?}"),
    };
    sent.into_iter().map(outcome).collect()
}

#[test]
fn lost_page_fails_only_the_request_that_needs_it() {
    let mut bank = without_its_page();
    let load = bank.run_command(POP).remove(0);
    assert_eq!(bank.start(Command::Key(KeyCommand::Persist)), []);
    let outcomes = report_missing(&mut bank, &load);
    let [Outcome::Failed(Failure::Declined(why)), Outcome::Executed(_)] = &outcomes[..] else {
        panic!("{outcomes:?}")
    };
    assert_eq!(*why, Objection::LostPage);
    assert!(!bank.rig.lost_pages.is_empty(), "operators learn of the loss");
    assert_eq!(bank.execute(Command::Set(SetCommand::Length)), Reply::Integer(1));
    assert_eq!(bank.execute(Command::Key(KeyCommand::Delete)), Reply::Integer(1));
}

#[test]
fn missing_page_of_an_outdated_root_restarts_the_request() {
    let mut bank = without_its_page();
    let load = bank.run_command(POP).remove(0);
    bank.rival_writes(&[2, 3], Command::Key(KeyCommand::Delete));
    let outcomes = report_missing(&mut bank, &load);
    assert!(
        matches!(&outcomes[..], [Outcome::Executed(done)] if done.replies == [Reply::Items(Vec::new())]),
        "{outcomes:?}"
    );
}

#[test]
fn clients_cannot_reach_pages() {
    let mut bank = Bank::new();
    let on_page = ExecuteRequest { key: Key::new(&PAGE_KEY_PREFIX[..]).unwrap(), ..bank.request(INCREMENT) };
    for request in [on_page, bank.request(PageCommand::Delete.into())] {
        let outcomes = outcomes_of(bank.send(request));
        assert_eq!(outcomes, [Outcome::Failed(Failure::Declined(Objection::Reserved))]);
    }
}
