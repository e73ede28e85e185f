//! The keyspaces and keys of a backup that a restore selects, and the names that they get.

use super::source::OpenedBackup;
use crate::bulk::saved::SavedKeyspace;
use crate::failure::Failure;
use crate::{output, parse};
use anser_client::{Key, KeyspaceName};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// The options that select keys.
#[derive(Debug, Default, clap::Args)]
pub(super) struct KeySelection {
    /// Keyspaces to restore [default: all]
    #[arg(long, value_name = "NAME", value_parser = parse::keyspace, value_delimiter = ',')]
    pub keyspace: Vec<KeyspaceName>,
    /// Restore the one selected keyspace under this name
    #[arg(long, value_name = "NEW", value_parser = parse::keyspace, requires = "keyspace")]
    pub into: Option<KeyspaceName>,
    /// Restore only the keys that begin with P, in each selected keyspace
    #[arg(long, value_name = "P")]
    prefix: Option<OsString>,
}

impl KeySelection {
    pub fn validate(&self) -> Result<(), Failure> {
        if self.into.is_some() && self.keyspace.len() > 1 {
            return Err(Failure::usage("--into needs exactly one --keyspace"));
        }
        // As after the expansion of an unset variable.
        if self.prefix.as_ref().is_some_and(|prefix| prefix.is_empty()) {
            return Err(Failure::usage("the prefix is empty; leave --prefix out to select every key"));
        }
        Ok(())
    }

    /// The option that leaves out part of the backup, if there is one.
    pub fn narrowing_option(&self) -> Option<&'static str> {
        if self.keyspace.is_empty() { self.prefix.as_ref().map(|_| "--prefix") } else { Some("--keyspace") }
    }

    /// Empty without `--prefix`.
    pub fn prefix(&self) -> &[u8] {
        self.prefix.as_deref().unwrap_or_default().as_bytes()
    }

    pub fn has_keyspace(&self, name: &KeyspaceName) -> bool {
        self.keyspace.is_empty() || self.keyspace.contains(name)
    }

    pub fn has_key(&self, key: &Key) -> bool {
        key.as_bytes().starts_with(self.prefix())
    }

    /// The name under which a keyspace of a backup is restored; `None` if it is not selected.
    pub fn target_name<'a>(&'a self, saved: &'a SavedKeyspace) -> Option<&'a KeyspaceName> {
        self.has_keyspace(&saved.name).then(|| self.into.as_ref().unwrap_or(&saved.name))
    }

    /// Fails if no file has one of the named keyspaces.
    pub fn require_keyspaces(&self, sources: &[OpenedBackup]) -> Result<(), Failure> {
        let all = saved_keyspaces(sources);
        let Some(name) = self.keyspace.iter().find(|name| !all.contains_key(name.as_str())) else {
            return Ok(());
        };
        let names = all.into_keys().collect::<Vec<_>>().join(", ");
        Err(Failure::usage(format!("the backup has no keyspace {name}; it has {names}")))
    }

    /// The selected keyspaces of verified backups, under their target names. Those that were dropped during
    /// every backup that has them are left out, unless they were named.
    pub fn definitions(&self, sources: &[OpenedBackup]) -> Vec<SavedKeyspace> {
        let mut definitions = Vec::new();
        for saved in saved_keyspaces(sources).into_values() {
            let Some(name) = self.target_name(saved) else { continue };
            if self.keyspace.is_empty() && !sources.iter().any(|source| source.holds(name)) {
                output::note(&format!(
                    "the dropped keyspace {name} is not restored; --keyspace {name} restores it"
                ));
                continue;
            }
            definitions.push(SavedKeyspace { name: name.clone(), ..saved.clone() });
        }
        definitions
    }

    /// For each keyspace of a backup, the index of its target among the `definitions`.
    pub fn target_indexes(&self, source: &OpenedBackup, definitions: &[SavedKeyspace]) -> Vec<Option<usize>> {
        let index = |saved| {
            let name = self.target_name(saved)?;
            definitions.iter().position(|definition| definition.name == *name)
        };
        source.header().keyspaces.iter().map(index).collect()
    }
}

/// The last file that has a keyspace defines it.
fn saved_keyspaces(sources: &[OpenedBackup]) -> BTreeMap<&str, &SavedKeyspace> {
    let all = sources.iter().flat_map(|source| &source.header().keyspaces);
    all.map(|saved| (saved.name.as_str(), saved)).collect()
}
