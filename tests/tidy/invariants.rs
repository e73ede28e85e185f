//! Checks the list of invariants against the comments that hold their text.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const PAGE: &str = "node/docs/internals/invariants.md";

/// Whether `text` has `name`, such as I-1, and not merely a longer number that starts with it.
fn mentions(text: &str, name: &str) -> bool {
    text.split(name).skip(1).any(|rest| !rest.starts_with(|char: char| char.is_ascii_digit()))
}

#[test]
fn every_listed_invariant_links_to_its_text() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    let text = fs::read_to_string(&page).expect(PAGE);
    assert!(!text.contains("| I-"), "{PAGE} only lists the invariants; put the text beside its check");

    let mut listed = BTreeSet::new();
    for item in text.lines().filter_map(|line| line.strip_prefix("- [")) {
        let (name, rest) = item.split_once("](").expect("a link");
        let (path, _) = rest.split_once("): ").expect("a title after the link");
        assert!(listed.insert(name), "{name} is listed twice");
        let source = fs::read_to_string(page.with_file_name(path)).unwrap_or_default();
        assert!(mentions(&source, name), "{PAGE} links {name} to {path}, which does not state it");
    }
    assert!(listed.len() > 100, "the list was not found");
}

#[test]
fn longer_number_is_no_mention() {
    assert!(mentions("I-12 and I-1: a dot", "I-1"));
    assert!(!mentions("I-12 and I-13", "I-1"));
}
