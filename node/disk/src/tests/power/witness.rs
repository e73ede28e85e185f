//! A power failure that also destroys the end of the log, which only a synced witness reveals.

use super::recorder;
use crate::SyncWitness;
use crate::tests::formats::upgrade_format;
use crate::tests::{DiskConfig, Node, config, directory, log_damage, open, open_idle, open_with, wait_until};
use crate::witness::decode;
use anser_machine::{DiskClient, DiskRequest, Feedback, SlotName, Superseded};
use anser_model::state::ExecutingReplica;
use anser_model::state::register::{Ballot, Register};
use anser_model::types::operation::{Command, SetCommand};
use anser_model::{DotAuthor, Hlc, InstanceId, KeyState, NodeId};
use anser_proto::Version;
use anser_storage::conformance::shard::key;
use anser_storage::record::{self, LossRecord};
use bytes::Bytes;
use std::path::Path;
use std::sync::atomic::Ordering;

/// The record of a register that has made a promise.
fn promise() -> Bytes {
    let register = Register::promise(Ballot { time: Hlc::from_ms(1_000_000), owner: 1 });
    record::encode(&key(1), &KeyState::from(register).encode(), Superseded::NOTHING).bytes
}

/// The record of a set in an available keyspace.
fn set_update() -> Bytes {
    let executor = ExecutingReplica {
        writer: 1,
        author: DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) },
        counter: 0,
        now_ms: 1_000_000,
        clock: Hlc::default(),
        floor: Hlc::default(),
        default_ttl_ms: None,
        value_bytes_max: 1 << 20,
    };
    let add = Command::Set(SetCommand::Add(vec!["member".into()]));
    let mut state = KeyState::default();
    assert!(state.update(&executor, [[add].as_slice()]).is_changed());
    record::encode(&key(1), &state.encode(), Superseded::NOTHING).bytes
}

/// Whether a start notices the loss of the only record, if the power has failed at its acknowledgement.
fn notices_loss(config: &DiskConfig, record: &Bytes) -> bool {
    notices_loss_after(config, record, |_| ())
}

/// Like [`notices_loss`], if the power has failed after `last_step`.
fn notices_loss_after(config: &DiskConfig, record: &Bytes, last_step: impl FnOnce(&Node)) -> bool {
    let (_guard, dir) = directory();
    let node = open_with(&dir, config).unwrap();
    upgrade_format(&node, Version::NEWEST);
    node.append(0, 1, record.clone());
    node.answers.durable(0, 1);
    last_step(&node);
    let witness_after_the_cut = recorder::synced_content(&dir.join("witness"));
    node.close();

    std::fs::write(dir.join("witness"), witness_after_the_cut).unwrap();
    std::fs::remove_file(dir.join("store/tail/0")).unwrap();
    log_damage::damage_copies(&dir, record, 0xff);
    let node = open(&dir);
    let records = node.recover(0).1;
    node.close();
    records.last().is_some_and(|record| LossRecord::decode(&record.bytes) == Some(LossRecord::UnknownKeys))
}

/// I-440: unless `sync_witness` is off, a register is reported as durable only once the synced witness covers
/// its record.
#[test]
fn vote_that_is_destroyed_in_a_power_cut_is_reported_by_default() {
    recorder::for_each_seed(0..1, |_| {
        let put = log_damage::written(1);
        assert!(notices_loss(&config(), &promise()));
        assert!(!notices_loss(&config(), &put), "a plain put pays for no second sync");
        assert!(notices_loss(&DiskConfig { sync_witness: SyncWitness::All, ..config() }, &put));
        assert!(!notices_loss(&DiskConfig { sync_witness: SyncWitness::Off, ..config() }, &promise()));
    });
}

/// I-485: I-440 also holds for a state with cells, so its loss ends the writer ID.
#[test]
fn collection_update_that_is_destroyed_in_a_power_cut_is_reported_by_default() {
    recorder::for_each_seed(0..1, |_| assert!(notices_loss(&config(), &set_update())));
}

/// I-486: unless `sync_witness` is off, a slot is reported as saved only once the synced witness covers it
/// and all earlier records.
#[test]
fn slot_never_silently_outlives_an_earlier_record() {
    recorder::for_each_seed(0..1, |_| {
        let save = |node: &Node| node.save(SlotName::Peers, Bytes::from_static(b"slot"));
        assert!(notices_loss_after(&config(), &log_damage::written(1), save));
    });
}

/// The last LSN of shard 0 that the witness would state after a power failure.
fn synced_lsn(dir: &Path) -> u64 {
    decode(&recorder::synced_content(&dir.join("witness"))).unwrap().lsns.unwrap()[0]
}

fn has_durable_reply(node: &Node) -> bool {
    let replies = node.answers.all.lock().unwrap();
    replies.iter().any(|(_, _, reply)| matches!(reply, Feedback::Durable { .. }))
}

/// I-441: groups are answered in their order, so no later reply overtakes a sync of the witness.
#[test]
fn later_groups_are_written_but_not_answered_while_the_witness_stalls() {
    recorder::for_each_seed(0..1, |_| {
        let (_guard, dir) = directory();
        let node = open(&dir);
        upgrade_format(&node, Version::NEWEST);
        node.close();

        let mut node = open_idle(&dir, &config());
        // The slot ends the first group, so a job is left when that group needs its sync.
        node.append(0, 1, promise());
        let save = DiskRequest::Save { slot: SlotName::Peers, bytes: promise() };
        node.handle.submit(DiskClient::Control, 1, vec![save]);
        node.append(0, 2, log_damage::written(2));
        let store = node.opened.disk.store.clone().unwrap();
        let stalled = store.freeze_witness();
        node.start();
        let unanswered = || store.port.unanswered_groups.load(Ordering::Acquire);
        wait_until("both groups are in the log", || unanswered() == 2);
        assert!(!has_durable_reply(&node));
        assert_eq!(synced_lsn(&dir), 0);

        drop(stalled);
        node.answers.durable(0, 1);
        assert!(synced_lsn(&dir) >= 1);
        node.answers.durable(0, 2);
        wait_until("the commit thread answers again", || unanswered() == 0);
        drop(store);
        node.close();
    });
}
