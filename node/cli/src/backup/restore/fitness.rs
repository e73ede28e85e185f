//! Decides whether the target keyspaces can hold the keys of a backup. Performs no I/O.
//!
//! I-396: a restore changes nothing until every target has passed its checks. The keys of a pipe are checked
//! only when they are written. Also checked by `tests/repository/undo.py`.

use super::selection::KeySelection;
use super::source::OpenedBackup;
use crate::backup::contents::KeyCounts;
use crate::bulk::collections;
use crate::bulk::saved::SavedKeyspace;
use crate::bulk::siblings::KeyModel;
use crate::failure::Failure;
use anser_client::keyspaces::Blind;

/// What the backups have for one target.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    pub keys: KeyCounts,
    /// Whether a pipe may bring siblings. Its other keys show their needs only when they are written.
    may_have_siblings: bool,
}

/// The demand on each of the `definitions`.
pub(super) fn demands(
    sources: &[OpenedBackup],
    selection: &KeySelection,
    definitions: &[SavedKeyspace],
) -> Vec<Demand> {
    let mut demands = vec![Demand::default(); definitions.len()];
    for source in sources {
        let targets = selection.target_indexes(source, definitions);
        for (index, (saved, target)) in source.header().keyspaces.iter().zip(targets).enumerate() {
            let Some(demand) = target.and_then(|target| demands.get_mut(target)) else { continue };
            match source.keys.as_ref().and_then(|keys| keys.get(index)) {
                Some(keys) => {
                    demand.keys.all += keys.all;
                    demand.keys.with_siblings += keys.with_siblings;
                    demand.keys.with_collections += keys.with_collections;
                    demand.keys.needing_linearizable += keys.needing_linearizable;
                }
                None => demand.may_have_siblings |= KeyModel::of(saved) == KeyModel::Siblings,
            }
        }
    }
    demands
}

/// Fails if a keyspace, as it exists or would be created, cannot hold its keys.
pub(super) fn require(
    existing: &[SavedKeyspace],
    definitions: &[SavedKeyspace],
    demands: &[Demand],
) -> Result<(), Failure> {
    for (saved, demand) in definitions.iter().zip(demands) {
        let name = &saved.name;
        let found = existing.iter().find(|known| known.name == *name);
        let target = found.unwrap_or(saved);
        let model = KeyModel::of(target);
        if demand.keys.needing_linearizable > 0 && model != KeyModel::Register {
            let failure = collections::needs_linearizable().and("nothing changed");
            return Err(failure.at(format_args!("keyspace {name}")));
        }
        let supersedes = model != KeyModel::Siblings || target.keyspace().blind == Blind::Supersede;
        if demand.keys.with_collections > 0 && !supersedes {
            let verb = if found.is_some() { "alter" } else { "create" };
            return Err(Failure::usage(format!(
                "keyspace {name} would receive collections, which need blind writes that supersede; nothing \
                 changed; run `anser keyspace {verb} {name} --blind supersede`, and alter it after the restore"
            )));
        }
        if model == KeyModel::Register
            && let Some(refusal) = demand.refusal_of_siblings()
        {
            return Err(Failure::usage(format!(
                "keyspace {name} is linearizable and holds one value per key, but {refusal}"
            )));
        }
    }
    Ok(())
}

impl Demand {
    fn refusal_of_siblings(&self) -> Option<String> {
        match self.keys.with_siblings {
            _ if self.may_have_siblings => Some(
                "a pipe cannot be checked for siblings; nothing changed; choose an available keyspace, or \
                 save the backup to a file, and restore that"
                    .to_owned(),
            ),
            0 => None,
            keys => Some(format!(
                "{keys} keys of the backup have siblings; nothing changed; resolve them and back up again, or \
                 choose an available keyspace with --keyspace and --into"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_client::keyspaces::Keyspace;
    use anser_client::linearizable::Mode;

    #[test]
    fn existing_keyspace_decides_what_fits() {
        let keyspace = |blind, mode| SavedKeyspace::new(&Keyspace { blind, ..Keyspace::first() }, mode);
        let superseding = keyspace(Blind::Supersede, Mode::Available);
        let rejecting = keyspace(Blind::Reject, Mode::Available);
        let linearizable = keyspace(Blind::Reject, Mode::Linearizable);
        let counted = |keys| Demand { keys, may_have_siblings: false };
        let hashes = counted(KeyCounts { with_collections: 1, ..KeyCounts::default() });
        let streams = counted(KeyCounts { needing_linearizable: 1, ..hashes.keys });
        let siblings = counted(KeyCounts { with_siblings: 2, ..KeyCounts::default() });
        let pipe = Demand { may_have_siblings: true, ..Demand::default() };
        for (existing, saved, demand, refusal) in [
            (Some(&rejecting), &superseding, hashes, Some("keyspace alter")),
            (None, &rejecting, hashes, Some("keyspace create")),
            (Some(&superseding), &rejecting, hashes, None),
            (Some(&rejecting), &superseding, siblings, None),
            (Some(&superseding), &linearizable, streams, Some("needs a linearizable")),
            (None, &linearizable, streams, None),
            (Some(&linearizable), &superseding, siblings, Some("2 keys")),
            (Some(&linearizable), &superseding, pipe, Some("a pipe")),
        ] {
            let existing = Vec::from_iter(existing.cloned());
            let result = require(&existing, std::slice::from_ref(saved), &[demand]);
            match refusal {
                Some(words) => assert!(result.unwrap_err().line.contains(words), "{words}"),
                None => result.unwrap(),
            }
        }
    }
}
