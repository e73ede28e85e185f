//! The executor's check of an unread put, and the adoption of its state by the coordinator's replica.

use super::*;
use anser_proto::types::update::AdoptMint;

fn mint_unread(bench: &mut Bench, write: Write) -> (u64, Vec<Answer>) {
    let place = bench.place(&key("k"));
    let request =
        ReplicaRequest::MintRemote { place, key: key("k"), write: Box::new(write), is_unread: true };
    bench.ask(Header { from: 2, ..Header::default() }, request)
}

fn adopt(bench: &mut Bench, from: u8, asked_at_us: u64) -> (u64, Vec<Answer>) {
    let author = anser_model::DotAuthor { node: member(2).node, life: anser_model::InstanceId(1) };
    let mut state = KeyState::default();
    state.mint(author, 1, &write(1, "v", Supersedes::Ordered)).unwrap();
    let adopt =
        AdoptMint { place: bench.place(&key("k")), key: key("k"), state: state.encode(), asked_at_us };
    bench.ask(Header { from, ..Header::default() }, ReplicaRequest::AdoptMint(Box::new(adopt)))
}

fn stamp_reply(newest: Hlc, has_cells: bool) -> Body {
    Body::Replicated(ReplicaReply::Stamp { newest, has_cells, gc_generation: GcGeneration(0) })
}

#[test]
fn unread_put_is_minted_only_above_all_stamps_of_a_key_without_cells() {
    let mut bench = empty();
    let first = write(2, "v", Supersedes::Ordered);
    for _ in 0..2 {
        assert_eq!(values(&minted_state(&mint_unread(&mut bench, first.clone()).1)), ["v"]);
    }
    bench.sync();
    let tied = Write { issued: first.issued, ..write(3, "tied", Supersedes::Ordered) };
    for outdated in [write(1, "older", Supersedes::Ordered), tied] {
        assert_answered(mint_unread(&mut bench, outdated), stamp_reply(first.issued, false));
    }
    assert!(bench.disk.unsynced.is_empty());

    let mut bench = empty();
    let newest = bench.update("k", &[add(&["x"])]).newest();
    assert_answered(
        mint_unread(&mut bench, Write { issued: newest.tick(0), ..first }),
        stamp_reply(newest, true),
    );
}

#[test]
fn other_nodes_may_only_mint_sets_and_never_request_an_adoption() {
    let mut bench = empty();
    assert_refused(mint_unread(&mut bench, write(1, "v", Supersedes::Nothing)), Refusal::NotAllowed);
    assert_refused(adopt(&mut bench, 2, 0), Refusal::NotAllowed);
}

/// I-251: a remote minter's acknowledgement counts only if the coordinator's replica has adopted the state
/// before any rebuild could miss it. Also checked by `minter_does_not_count_after_a_refused_adoption`.
#[test]
fn adoption_is_refused_if_a_rebuild_may_have_missed_the_write() {
    let mut bench = empty();
    let before_start = bench.now.tick;
    bench.now.tick = before_start.plus_us(1);
    assert_refused(adopt(&mut bench, 1, before_start.0), Refusal::NotServing);

    let before_read = bench.now.tick;
    bench.ask_page("k", None);
    assert_refused(adopt(&mut bench, 1, before_read.0), Refusal::NotServing);

    let after_read = before_read.plus_us(1);
    bench.now.tick = after_read;
    assert_eq!(values(&minted_state(&adopt(&mut bench, 1, after_read.0).1)), ["v"]);
}

#[test]
fn stopped_shard_refuses_new_remote_mints_without_doubt() {
    let mut bench = empty();
    let (unsynced, _) = mint_unread(&mut bench, write(1, "v", Supersedes::Ordered));
    assert_eq!(bench.own(Feedback::DiskFailed), [(unsynced, Body::Refused(Refusal::DiskFailed))]);
    assert_refused(mint_unread(&mut bench, write(2, "w", Supersedes::Ordered)), Refusal::NotServing);
}
