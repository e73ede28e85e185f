//! The keyspaces and access rules that a round saves. They are read again before each round.

use super::RepositoryCommand;
use crate::backup::access;
use crate::backup::format::BackupHeader;
use crate::backup::repository::Progress;
use crate::bulk::preflight::no_keyspace;
use crate::bulk::saved::SavedKeyspace;
use crate::definition::KeyspaceSpec;
use crate::failure::{Failure, FailureKind};
use crate::output;
use crate::ring_error::explain;
use anser_client::Client;
use anser_client::access::AccessList;
use anser_model::KeyspaceId;
use std::collections::BTreeMap;

/// The subject of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackupScope {
    /// The header of its segments, without a time.
    pub header: BackupHeader,
    /// The IDs of the header's keyspaces, ascending.
    pub ids: Vec<KeyspaceId>,
    /// The IDs of all keyspaces of the cluster.
    pub existing: Vec<KeyspaceId>,
    /// The selected keyspaces without a feed.
    pub feedless: Vec<(KeyspaceId, SavedKeyspace)>,
    /// The time of each saved keyspace's newest round, in any generation.
    pub saved_ms: BTreeMap<KeyspaceId, u64>,
    /// For each selected keyspace that is left out, the reason.
    pub omitted: Vec<Failure>,
    /// Why the access rules are left out.
    pub access_omitted: Option<Failure>,
}

impl BackupScope {
    pub async fn fetch(command: &RepositoryCommand<'_>, client: &Client) -> Result<BackupScope, Failure> {
        let mut keyspaces = KeyspaceSpec::all_in(&explain(client, client.newest_ring().await).await?);
        let existing = keyspaces.iter().map(|known| known.keyspace.id).collect();
        let named = &command.keyspaces;
        keyspaces.retain(|known| named.is_empty() || named.contains(&known.keyspace.name));
        keyspaces.sort_by_key(|known| known.keyspace.id);
        let unknown = named.iter().filter(|name| keyspaces.iter().all(|known| known.keyspace.name != **name));
        let mut omitted: Vec<Failure> = unknown.map(no_keyspace).collect();
        omitted.extend(keyspaces.iter().filter(|known| known.feed.is_none()).map(no_feed));
        let feedless = keyspaces.iter().filter(|known| known.feed.is_none());
        let feedless = feedless.map(|known| (known.keyspace.id, SavedKeyspace::from(known))).collect();
        keyspaces.retain(|known| known.feed.is_some());
        if keyspaces.is_empty() {
            let reason = omitted.pop().unwrap_or_else(|| Failure::usage("there is no keyspace to back up"));
            // A service can be installed before its keyspaces, and waits for them.
            let kind = if command.args.follow { FailureKind::Unavailable } else { reason.kind };
            return Err(Failure { kind, ..reason });
        }
        let (access, access_omitted) = match access::fetch(&command.client).await {
            Ok(access) => (access, None),
            Err(failure) if matches!(failure.kind, FailureKind::Usage | FailureKind::NotAllowed) => {
                (AccessList::default(), Some(failure))
            }
            Err(failure) => return Err(failure.at("cannot read the access rules")),
        };
        let cluster = client.cluster().await?;
        let header = BackupHeader {
            started_at_ms: 0,
            cluster_name: cluster.name,
            cluster_id: cluster.id,
            part: command.scan.part,
            keyspaces: keyspaces.iter().map(SavedKeyspace::from).collect(),
            access,
            base: None,
        };
        let ids = keyspaces.iter().map(|known| known.keyspace.id).collect();
        Ok(BackupScope {
            header,
            ids,
            existing,
            feedless,
            saved_ms: BTreeMap::new(),
            omitted,
            access_omitted,
        })
    }

    /// Notes the keyspaces that a generation has saved, and selects the saved ones that have lost their feed.
    /// Their reads fail, so their points stay and age.
    pub fn keep_saved(&mut self, progress: &Progress) {
        for known in &progress.keyspaces {
            if let Some(time_ms) = known.saved_ms() {
                let newest_ms = self.saved_ms.entry(known.id).or_default();
                *newest_ms = time_ms.max(*newest_ms);
            }
        }
        self.saved_ms.retain(|id, _| self.existing.contains(id));
        for (id, keyspace) in &self.feedless {
            if self.saved_ms.contains_key(id)
                && let Err(index) = self.ids.binary_search(id)
            {
                self.ids.insert(index, *id);
                self.header.keyspaces.insert(index, keyspace.clone());
            }
        }
    }

    /// Whether a saved keyspace still exists, but is no longer selected.
    pub fn deselects(&self, progress: &Progress) -> bool {
        progress.saved_ids().iter().any(|id| {
            self.existing.contains(id) && !self.ids.contains(id) && self.feedless.iter().all(|it| it.0 != *id)
        })
    }

    /// Warns of the omissions that `earlier` did not have.
    pub fn warn(&self, earlier: Option<&BackupScope>) {
        for reason in &self.omitted {
            if earlier.is_none_or(|earlier| !earlier.omitted.contains(reason)) {
                output::note(&format!("warning: not backed up: {reason}"));
            }
        }
        if let Some(reason) = &self.access_omitted
            && earlier.is_none_or(|earlier| earlier.access_omitted.is_none())
        {
            output::note(&format!("warning: grants and revocations are not saved: {reason}"));
        }
    }
}

fn no_feed(known: &KeyspaceSpec) -> Failure {
    let name = &known.keyspace.name;
    Failure::usage(format!(
        "keyspace {name} has no feed; turn it on with `anser keyspace alter {name} --feed 24h`"
    ))
}
