//! Tests of the conversion of registers with unfinished transactions, without a ring record.

use super::*;
use crate::backup::format::Chain;
use anser_model::ring::KeyPosition;
use anser_model::state::register::{ProposeStep, ProposingReplica, Register, Request, Room};
use anser_model::types::operation::{Age, Claim, Command, TransactionCommand, TransactionId};
use anser_model::{Hlc, Key, KeyspaceId, PartitionId, RequestId};
use anser_storage::StoreKey;
use anser_storage::store::salvage::SalvagedEntry;
use std::time::Duration;

const INCREMENT: Command = Command::Increment { by: 1 };

/// Locks a key for a transaction, and increments its draft.
fn staged(transaction: u8, primary: Option<&'static str>) -> Vec<Command> {
    let age = Age { began: Hlc(2), tiebreak: 3 };
    let primary = primary.map(|key| Key::new(key).unwrap());
    let claim = Claim { id: TransactionId([transaction; 16]), age, primary, lease_ms: 250 };
    vec![TransactionCommand::Stage { claim, is_first: true }.into(), INCREMENT]
}

/// A counter that was 1 before these requests.
fn counter(key: &'static str, later: Vec<Vec<Command>>) -> SalvagedEntry {
    let clock = Hlc::from_ms(1_000_000);
    let replica = ProposingReplica {
        owner: 1,
        clock,
        floor: Hlc::default(),
        gc_generation: anser_model::GcGeneration(0),
        issued_max: Hlc::from_ms(1_060_000),
        default_ttl_ms: None,
        value_bytes_max: 1 << 20,
        tick_ms: 0,
        confirmed_ms: None,
        reply_silence_ms: 300_000,
        room: Room::Enough,
    };
    let mut register = Register::default();
    for (commands, seq) in [vec![INCREMENT]].into_iter().chain(later).zip(1_u64..) {
        let requests = [Request {
            rid: RequestId { writer: 1, seq },
            issued: Hlc(clock.0 + seq),
            retry: false,
            commands,
            extension: None,
        }];
        if let ProposeStep::Preparing(ballot) = register.propose(&replica, None, &requests) {
            assert!(matches!(register.propose(&replica, Some(ballot), &requests), ProposeStep::Proposed(_)));
        }
    }
    let key = StoreKey::new(PartitionId(0), KeyspaceId(2), KeyPosition(0), &Key::new(key).unwrap());
    SalvagedEntry { key, state: Some(register.into()), may_be_stale: false }
}

#[test]
fn draft_is_salvaged_only_with_its_commit_record() {
    let commit = TransactionCommand::Commit {
        id: TransactionId([1; 16]),
        secondaries: vec![Key::new("committed").unwrap()],
    };
    let entries = [
        counter("committed", vec![staged(1, Some("primary"))]),
        counter("open", vec![staged(2, Some("elsewhere"))]),
        counter("primary", vec![staged(1, None), vec![commit.into()]]),
        SalvagedEntry { state: None, ..counter("rotten", Vec::new()) },
    ];
    let mut inventory = Inventory::new(None, SavedStatus::default());
    entries.iter().for_each(|entry| inventory.observe(entry).unwrap());
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("backup");
    let mut writer = SalvageWriter::start(&inventory, scratch.path(), File::create(&path).unwrap()).unwrap();
    entries.into_iter().for_each(|entry| writer.add(entry).unwrap());
    let report = writer.finish(Vec::new()).unwrap().json(&path, Duration::ZERO);
    assert_eq!(report["undecided"]["keys"], serde_json::json!(["salvaged-2/open"]));
    assert_eq!(report["unreadable"]["keys"], serde_json::json!(["salvaged-2/rotten"]));
    assert_eq!(report["complete"], false);

    let mut backup = Chain::open(File::open(&path).unwrap(), &path, &[]).unwrap();
    let mut values = Vec::new();
    while let Some(entry) = backup.next().unwrap() {
        values.push(entry.saved.versions[0].value.clone());
    }
    assert_eq!(values, ["2", "1", "2"]);
}
