//! Checks that the files of a restore belong together.

use crate::backup::format::BackupHeader;
use crate::bulk::saved::BackupPart;
use crate::failure::Failure;
use anser_client::KeyspaceName;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The parts of one backup start within this many hours. It is less than the interval of nightly backups.
const SPREAD_HOURS_MAX: u64 = 12;
const HOUR_MS: u64 = 60 * 60 * 1000;

/// Refuses parts that hold a selected keyspace from different backups, unless `allow_mixed`. Returns the
/// warnings, also for whole backups, which may be restored on top of each other.
pub(super) fn check_origins(
    files: &[(&Path, &BackupHeader)],
    is_selected: impl Fn(&KeyspaceName) -> bool,
    allow_mixed: bool,
) -> Result<BTreeSet<String>, Failure> {
    let mut holders: BTreeMap<&KeyspaceName, Vec<(&Path, &BackupHeader)>> = BTreeMap::new();
    for &(path, header) in files {
        for keyspace in header.keyspaces.iter().filter(|keyspace| is_selected(&keyspace.name)) {
            holders.entry(&keyspace.name).or_default().push((path, header));
        }
    }
    let mut warnings = BTreeSet::new();
    for files in holders.values() {
        let Some(mismatch) = mismatch(files) else { continue };
        if !allow_mixed && files.iter().any(|(_, header)| header.part != BackupPart::ALL) {
            return Err(Failure::usage(format!(
                "{mismatch}, so they are not parts of one backup; nothing changed; choose matching parts, or \
                 pass --allow-mixed"
            )));
        }
        warnings.insert(format!(
            "warning: {mismatch}; the result has the keys of both, and the file that is named later wins"
        ));
    }
    Ok(warnings)
}

/// Names two files that are not from one backup.
fn mismatch(files: &[(&Path, &BackupHeader)]) -> Option<String> {
    let (oldest_path, oldest) = files.iter().min_by_key(|(_, header)| header.started_at_ms)?;
    let (newest_path, newest) = files.iter().max_by_key(|(_, header)| header.started_at_ms)?;
    if let Some((path, _)) = files.iter().find(|(_, header)| header.cluster_id != oldest.cluster_id) {
        return Some(format!("{} and {} are from different clusters", oldest_path.display(), path.display()));
    }
    let spread_ms = newest.started_at_ms - oldest.started_at_ms;
    (spread_ms > SPREAD_HOURS_MAX * HOUR_MS).then(|| {
        format!(
            "{} is more than {SPREAD_HOURS_MAX} hours older than {}",
            oldest_path.display(),
            newest_path.display()
        )
    })
}

/// Whether a key can be in several files. Distinct parts of one count have no key in common.
pub(super) fn may_overlap<'a>(headers: impl Iterator<Item = &'a BackupHeader>) -> bool {
    let mut seen: BTreeMap<&KeyspaceName, Vec<BackupPart>> = BTreeMap::new();
    for BackupHeader { keyspaces, part, .. } in headers {
        for keyspace in keyspaces {
            let others = seen.entry(&keyspace.name).or_default();
            if others.iter().any(|other| other.count != part.count || other.number == part.number) {
                return true;
            }
            others.push(*part);
        }
    }
    false
}

/// Whether these backups together have every key. Each cluster divides the keys in its own way.
pub(super) fn are_whole(headers: &[&BackupHeader]) -> bool {
    let given = numbers_by_division(headers.iter().copied());
    given.iter().any(|((_, count), numbers)| numbers.len() == usize::from(*count))
}

/// A warning for each backup of which only some parts are given. Parts may be restored separately.
pub(super) fn missing<'a>(headers: impl Iterator<Item = &'a BackupHeader>) -> Vec<String> {
    let warning = |((_, count), numbers): ((&str, u16), BTreeSet<u16>)| {
        let first = (1..=count).find(|number| !numbers.contains(number))?;
        let given = numbers.len();
        Some(format!(
            "warning: only {given} of {count} parts are given; the first missing one is {first}/{count}"
        ))
    };
    numbers_by_division(headers).into_iter().filter_map(warning).collect()
}

/// The numbers of the given parts, for each cluster and count.
fn numbers_by_division<'a>(
    headers: impl Iterator<Item = &'a BackupHeader>,
) -> BTreeMap<(&'a str, u16), BTreeSet<u16>> {
    let mut given: BTreeMap<(&str, u16), BTreeSet<u16>> = BTreeMap::new();
    for BackupHeader { cluster_id, part, .. } in headers {
        given.entry((cluster_id, part.count)).or_default().insert(part.number);
    }
    given
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bulk::saved::SavedKeyspace;
    use anser_client::access::AccessList;
    use anser_client::keyspaces::Keyspace;
    use anser_client::linearizable::Mode;

    fn header(part: &str, cluster_id: &str, started_at_ms: u64, keyspace: &str) -> BackupHeader {
        let keyspace = Keyspace { name: KeyspaceName::new(keyspace).unwrap(), ..Keyspace::first() };
        BackupHeader {
            started_at_ms,
            cluster_name: "shop".to_owned(),
            cluster_id: cluster_id.to_owned(),
            part: part.parse().unwrap(),
            keyspaces: vec![SavedKeyspace::new(&keyspace, Mode::Available)],
            access: AccessList::default(),
            base: None,
        }
    }

    /// The number of warnings, or the refusal.
    fn check(one: &BackupHeader, other: &BackupHeader, allow_mixed: bool) -> Result<usize, String> {
        let files = [(Path::new("one"), one), (Path::new("other"), other)];
        let warnings = check_origins(&files, |_| true, allow_mixed);
        warnings.map(|warnings| warnings.len()).map_err(|failure| failure.line)
    }

    #[test]
    fn parts_of_different_backups_are_refused_unless_allowed() {
        let first = header("1/2", "0a", 0, "users");
        assert_eq!(check(&header("2/2", "0a", 12 * HOUR_MS, "users"), &first, false), Ok(0));
        for (second, expected) in [
            (header("2/2", "0a", 12 * HOUR_MS + 1, "users"), "other is more than 12 hours older than one"),
            (header("2/2", "0b", 0, "users"), "different clusters"),
            (header("1/1", "0b", 0, "users"), "different clusters"),
        ] {
            assert!(check(&second, &first, false).unwrap_err().contains(expected), "{expected}");
            assert_eq!(check(&second, &first, true), Ok(1));
        }
    }

    #[test]
    fn only_distinct_parts_and_keyspaces_cannot_overlap() {
        let first = header("1/2", "0a", 0, "users");
        for (part, keyspace, expected) in
            [("2/2", "users", false), ("1/1", "carts", false), ("1/2", "users", true), ("2/3", "users", true)]
        {
            let second = header(part, "0a", 0, keyspace);
            assert_eq!(may_overlap([&first, &second].into_iter()), expected, "{part} {keyspace}");
        }
    }

    #[test]
    fn only_all_parts_of_one_count_and_cluster_are_whole() {
        for (parts, expected) in [
            ("1/1", true),
            ("2/2 1/2", true),
            ("1/3 1/1", true),
            ("1/2 1/2", false),
            ("1/2 2/3 3/3", false),
            ("", false),
        ] {
            let headers: Vec<_> =
                parts.split_whitespace().map(|part| header(part, "0a", 0, "users")).collect();
            assert_eq!(are_whole(&Vec::from_iter(&headers)), expected, "{parts}");
        }
        assert!(!are_whole(&[&header("1/2", "0a", 0, "users"), &header("2/2", "0b", 0, "users")]));
    }

    #[test]
    fn whole_backups_and_different_keyspaces_may_be_combined() {
        let later = 24 * HOUR_MS;
        assert_eq!(
            check(&header("1/1", "0a", 0, "users"), &header("1/1", "0a", later, "users"), false),
            Ok(1)
        );
        assert_eq!(
            check(&header("1/2", "0a", 0, "users"), &header("1/2", "0b", later, "carts"), false),
            Ok(0)
        );
    }
}
