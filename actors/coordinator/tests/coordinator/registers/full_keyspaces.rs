//! Tests of keyspaces that have reached their quota on some node.

use super::*;
use anser_machine::{Event, Fact};
use anser_model::VersionBody;
use anser_model::state::register::Keeping;
use anser_proto::client::PutRequest;
use anser_proto::keyspace_limit::{FullKeyspaces, KeyspaceLimit};
use std::sync::Arc;

/// Makes a keyspace full on exactly these nodes.
fn fill(rig: &mut Rig, keyspace: KeyspaceId, nodes: &[u8]) {
    let full = Arc::new(FullKeyspaces::from([(keyspace, KeyspaceLimit::Quota)]));
    let reports = nodes.iter().map(|n| (node(*n), Arc::clone(&full))).collect();
    rig.handle(Event::Fact(Fact::FullKeyspacesChanged(Arc::new(reports))));
}

fn refusal(keyspace: &str) -> Outcome {
    Outcome::Failed(
        Objection::KeyspaceFull { keyspace: name_of(keyspace), limit: KeyspaceLimit::Quota }.into(),
    )
}

/// I-630: one replica at its quota refuses a key's additions, and nothing else.
#[test]
fn one_full_replica_refuses_additions_without_a_message_and_all_else_continues() {
    let mut bank = owned();
    fill(&mut bank.rig, BANK, &[3]);
    assert_eq!(outcome(&bank.run_command(INCREMENT)), refusal("bank"));
    assert_eq!(bank.log, []);
    assert_eq!(number(bank.execute(Command::Get)), 1);
    let mut moved = bank.request(INCREMENT);
    moved.request.extension.get_or_insert_default().is_move = true;
    assert_eq!(number(reply(&bank.run_request(moved))), 2);
    assert_eq!(
        bank.execute(Command::Delete { condition: Condition::None }),
        Reply::Deleted { existed: true }
    );
    fill(&mut bank.rig, BANK, &[]);
    assert_eq!(number(bank.execute(INCREMENT)), 1);
    bank.assert_idle();
}

#[test]
fn other_keyspaces_and_the_keys_of_other_nodes_are_not_refused() {
    let mut bank = Bank::with_proposers(5, [1, 2, 3]);
    fill(&mut bank.rig, BANK, &[4, 5]);
    assert_eq!(number(bank.execute(INCREMENT)), 1);
    fill(&mut bank.rig, KeyspaceId(1), &[1, 2, 3]);
    assert_eq!(number(bank.execute(INCREMENT)), 2);
}

#[test]
fn margin_refuses_additions_only_once_most_replicas_have_reached_it() {
    let limit = KeyspaceLimit::Margin;
    let refusal = Outcome::Failed(Objection::KeyspaceFull { keyspace: name_of("bank"), limit }.into());
    for (nodes, is_refused) in [(&[3][..], false), (&[2, 3], true)] {
        let mut bank = owned();
        let full = Arc::new(FullKeyspaces::from([(BANK, limit)]));
        let reports = nodes.iter().map(|n| (node(*n), Arc::clone(&full))).collect();
        bank.rig.handle(Event::Fact(Fact::FullKeyspacesChanged(Arc::new(reports))));
        assert_eq!(outcome(&bank.run_command(INCREMENT)) == refusal, is_refused, "{nodes:?}");
    }
}

/// I-631: a write that may have been applied is not refused before its register has looked for its result.
#[test]
fn retry_gets_its_recorded_result_and_is_refused_only_without_one() {
    let mut bank = owned();
    let mut applied = bank.request(INCREMENT);
    assert_eq!(number(reply(&bank.run_request(applied.clone()))), 2);
    fill(&mut bank.rig, BANK, &[3]);
    applied.request.retry = true;
    assert_eq!(number(reply(&bank.run_request(applied))), 2);

    let mut unseen = bank.request(INCREMENT);
    unseen.request.retry = true;
    assert_eq!(outcome(&bank.run_request(unseen.clone())), refusal("bank"));
    let keeping = Keeping { first: unseen.request.issued, until: Hlc::from_ms(WALL_MS + 60_000) };
    unseen.request.extension.get_or_insert_default().keeping = Some(keeping);
    assert_eq!(outcome(&bank.run_request(unseen)), Outcome::Failed(Objection::NoRoomForAnyAttempt.into()));
    assert_eq!(number(bank.execute(Command::Get)), 2);
}

#[test]
fn available_keyspace_refuses_only_the_first_attempt_of_a_clients_put() {
    let full_rig = || {
        let mut rig = Rig::new();
        fill(&mut rig, KeyspaceId(1), &[3]);
        rig
    };
    let first = put_minted_by(true);
    assert_eq!(outcome(&full_rig().put(first.clone())), refusal("default"));
    assert_eq!(brief(&full_rig().put(PutRequest { retry: true, ..first.clone() })), [(1, "mint")]);
    assert_eq!(brief(&full_rig().forwarded(first.clone())), [(1, "mint")]);
    assert_eq!(brief(&full_rig().put(PutRequest { body: VersionBody::Tombstone, ..first })), [(1, "mint")]);
}
