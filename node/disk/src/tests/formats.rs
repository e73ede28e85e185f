//! Tests of raising the data directory's format after a cluster upgrade.

use super::conformance::reported_damage;
use super::*;
use crate::directory::{Identity, IdentityFiles};

pub fn upgrade_format(node: &Node, version: Version) -> Version {
    node.handle.submit(DiskClient::Control, 1, vec![DiskRequest::UpgradeFormat(version)]);
    node.answers.wait(DiskClient::Control, |feedback| match feedback {
        Feedback::FormatUpgraded(version) => Some(*version),
        _ => None,
    })
}

/// Creates the directory of a member of 0.5.0, whose log has no protection.
pub fn create_at_format_11(dir: &std::path::Path, config: &DiskConfig) {
    open_with(dir, config).unwrap().close();
    let empty = IdentityFiles::read(dir).identity().unwrap().unwrap();
    Identity { is_empty: false, ..empty }.replace_in(dir).unwrap();
}

#[test]
fn raising_the_format_keeps_identity_and_data() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let identity = node.opened.directory;
    let required_version = node.opened.required_version;
    let text = || std::fs::read_to_string(dir.join("identity")).unwrap();
    assert_eq!(required_version, Version::FIVE);
    node.save(SlotName::Ring, Bytes::from_static(b"ring"));
    assert_eq!(upgrade_format(&node, Version::THREE), Version::SIX, "the format never decreases");
    assert!(text().contains("\nformat 12\n"), "release 0.6.0 can open it");
    assert_eq!(upgrade_format(&node, Version::SEVEN), Version::SEVEN);
    assert!(text().contains("\nformat 13\n"), "older releases refuse it");
    node.save(SlotName::Peers, Bytes::from_static(b"peers"));
    node.close();
    let node = open(&dir);
    assert_eq!((node.opened.directory, node.opened.required_version), (identity, Version::SEVEN));
    assert_eq!(node.load(SlotName::Peers).as_deref(), Some(&b"peers"[..]));
    node.close();
}

#[test]
fn directory_is_marked_as_empty_until_its_ring_slot_is_saved() {
    let (_guard, dir) = directory();
    let text = || std::fs::read_to_string(dir.join("identity")).unwrap();
    let node = open(&dir);
    let id = node.opened.directory;
    node.save(SlotName::Peers, Bytes::from_static(b"peers"));
    node.close();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());

    let node = open(&dir);
    assert_eq!(node.opened.directory, id);
    assert!(text().contains("\nformat 11-empty\n"), "{}", text());
    node.save(SlotName::Ring, Bytes::from_static(b"ring"));
    assert!(text().contains("\nformat 12\n"), "{}", text());
    node.close();
}

#[test]
fn directory_that_stays_marked_as_empty_gets_no_ring_slot() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    // Block the temporary file with a directory of the same name.
    std::fs::create_dir(dir.join("identity.next")).unwrap();
    let save = DiskRequest::Save { slot: SlotName::Ring, bytes: Bytes::from_static(b"ring") };
    node.handle.submit(DiskClient::Control, 1, vec![save]);
    node.answers.wait(DiskClient::Control, |feedback| matches!(feedback, Feedback::DiskFailed).then_some(()));
    node.close();
    // A failed store keeps its databases locked until the process ends.
    let (_copy_guard, copied) = directory();
    copy(&dir, &copied);
    let node = open(&copied);
    assert_eq!(node.load(SlotName::Ring), None);
    node.close();
}

#[test]
fn failed_format_upgrade_can_be_retried() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    // Block the temporary file with a directory of the same name.
    std::fs::create_dir(dir.join("identity.next")).unwrap();
    assert_eq!(upgrade_format(&node, Version::SIX), Version::FIVE);
    node.save(SlotName::Peers, Bytes::from_static(b"peers"));
    std::fs::remove_dir(dir.join("identity.next")).unwrap();
    assert_eq!(upgrade_format(&node, Version::SIX), Version::SIX);
    node.close();
}

#[test]
fn formats_before_12_are_retired_until_they_are_converted() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    node.save(SlotName::Peers, Bytes::from_static(b"peers"));
    node.close();
    let text = || std::fs::read_to_string(dir.join("identity")).unwrap();
    let current = IdentityFiles::read(&dir).identity().unwrap().unwrap();
    let find = || RetiredDirectory::find(&dir, current.node).unwrap();
    for required_version in [Version::ONE, Version::TWO, Version::THREE, Version::FOUR, Version::FIVE] {
        assert!(find().is_none());
        let old = Identity { required_version, is_empty: false, ..current };
        old.replace_in(&dir).unwrap();
        // A crash has interrupted an earlier attempt.
        std::fs::create_dir(dir.join("slots.copy")).unwrap();
        std::fs::write(dir.join("identity.next"), "torn").unwrap();
        let retired = find().expect("the format is retired");
        assert_eq!(retired.membership_slots().unwrap(), [None, Some(Bytes::from_static(b"peers"))]);
        assert_eq!(text(), old.to_text());
        retired.convert(true).unwrap();
        assert_eq!(text(), current.to_text());
    }
    Identity { is_empty: false, ..current }.replace_in(&dir).unwrap();
    find().expect("format 11 is retired").convert(false).unwrap();
    assert!(find().is_none());
    assert_eq!(open(&dir).opened.required_version, Version::OLDEST);
}

#[test]
fn retired_directory_that_has_lost_its_ring_slot_is_not_taken_for_empty() {
    let (guard, dir) = directory();
    let rolled_back = guard.path().join("rolled back");
    let node = open(&dir);
    node.copy(&dir, &rolled_back);
    node.save(SlotName::Ring, Bytes::from_static(b"ring"));
    node.close();
    std::fs::copy(dir.join("witness"), rolled_back.join("witness")).unwrap();
    let current = IdentityFiles::read(&dir).identity().unwrap().unwrap();
    Identity { required_version: Version::FOUR, generation: 0, ..current }.replace_in(&rolled_back).unwrap();
    let retired = RetiredDirectory::find(&rolled_back, current.node).unwrap().expect("the format is retired");
    let error = retired.membership_slots().unwrap_err().to_string();
    assert!(error.contains("slot 1 was rolled back"), "{error}");
}

#[test]
fn log_moves_to_files_and_is_replayed_from_both_backends() {
    let (guard, dir) = directory();
    let node = open_with(&dir, &config_for(CommitLog::Sled)).unwrap();
    let lot = noise(1, 1 << 20);
    let append = |node: &Node, range: std::ops::RangeInclusive<u64>| {
        range.clone().for_each(|lsn| node.append(0, lsn, lot.clone()));
        node.answers.durable(0, *range.end());
    };
    append(&node, 1..=10);
    assert!(node.trees().segments.segments().is_empty());
    node.close();
    let node = open_with(&dir, &config_for(CommitLog::Files)).unwrap();
    node.recover(0);
    append(&node, 11..=100);
    assert!(node.trees().segments.segments().len() >= 3);
    let killed = guard.path().join("killed");
    node.copy(&dir, &killed);
    node.close();
    for dir in [killed, dir] {
        let node = open(&dir);
        let (_, records, next) = node.recover(0);
        assert_eq!((records.len(), next), (100, Lsn(101)));
        node.flush(0, &[("k".to_owned(), Bytes::from_static(b"v"))], 100);
        assert!(node.segments() <= 2, "{}", node.segments());
        node.close();
    }
}
