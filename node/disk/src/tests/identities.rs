//! Tests of the two identity files of format 12.

use super::conformance::reported_damage;
use super::formats::upgrade_format;
use super::*;
use crate::directory::{Identity, IdentityFiles};
use std::fs;

const FILES: [&str; 2] = ["identity", "store/identity"];

/// Creates a directory of format 12, and returns its identity.
fn raised(dir: &Path) -> Identity {
    let node = open(dir);
    assert!(!dir.join(FILES[1]).exists(), "format 11 has one copy");
    assert_eq!(upgrade_format(&node, Version::SIX), Version::SIX);
    node.close();
    IdentityFiles::read(dir).identity().unwrap().unwrap()
}

fn assert_start_restores(dir: &Path, identity: Identity) {
    assert!(RetiredDirectory::find(dir, NODE).unwrap().is_none());
    let node = open(dir);
    assert_eq!((node.opened.directory, node.opened.required_version), (identity.directory, Version::SIX));
    node.close();
    for file in FILES {
        assert_eq!(fs::read_to_string(dir.join(file)).unwrap(), identity.to_text(), "{file}");
    }
}

#[test]
fn start_repairs_either_identity_file() {
    let (_guard, dir) = directory();
    let identity = raised(&dir);
    let older =
        |required_version, is_empty| Identity { required_version, is_empty, generation: 0, ..identity };
    for path in FILES.map(|file| dir.join(file)) {
        for damaged in [
            identity.to_text().replace("format 12", "format 14"),
            String::new(),
            older(Version::FIVE, true).to_text(),
            older(Version::FOUR, false).to_text(),
        ] {
            fs::write(&path, damaged).unwrap();
            assert_start_restores(&dir, identity);
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(reported_damage(&dir).len(), 1);
        assert_start_restores(&dir, identity);
        // A link to itself makes every read fail.
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert_start_restores(&dir, identity);
    }
}

#[test]
fn start_completes_an_interrupted_raise() {
    let (_guard, dir) = directory();
    let identity = raised(&dir);
    fs::write(dir.join(FILES[0]), Identity { generation: 0, ..identity }.to_text()).unwrap();
    fs::remove_file(dir.join(FILES[1])).unwrap();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
    assert_start_restores(&dir, identity);
}

#[test]
fn interrupted_raise_from_a_format_with_two_copies_is_no_damage() {
    let (_guard, dir) = directory();
    let old = raised(&dir);
    let new = old.raised_to(Version::SEVEN).unwrap();
    let begun = Identity { generation: old.generation, ..new };
    for second in [old, new] {
        fs::write(dir.join(FILES[0]), begun.to_text()).unwrap();
        fs::write(dir.join(FILES[1]), second.to_text()).unwrap();
        assert_eq!(reported_damage(&dir), Vec::<String>::new());
        let node = open(&dir);
        assert_eq!(node.opened.required_version, Version::SEVEN);
        node.close();
        let [first, second] = FILES.map(|file| fs::read_to_string(dir.join(file)).unwrap());
        assert_eq!(first, second);
        assert!(first.contains("\nformat 13\n"), "{first}");
    }
}

#[test]
fn second_identity_keeps_a_store_from_being_created_again() {
    let (_guard, dir) = directory();
    let identity = raised(&dir);
    fs::rename(dir.join("identity"), dir.join("identity.new")).unwrap();
    assert_start_restores(&dir, identity);
}

#[test]
fn format_alone_does_not_excuse_a_missing_log() {
    let (_guard, dir) = directory();
    raised(&dir);
    for part in ["store/log", "store/slots", "store/tail"] {
        fs::remove_dir_all(dir.join(part)).unwrap();
    }
    fs::remove_file(dir.join("witness")).unwrap();
    assert!(matches!(open_with(&dir, &config()).err().unwrap(), OpenError::Corrupt { .. }));
    assert!(!dir.join("store/log").exists());
}
