//! The keyspaces and access rules that a round saves. They are read again before each round.
//!
//! Invariant (I-386): a selected keyspace that exists is either in the header, or recorded as omitted.

use super::RepositoryCommand;
use crate::backup::access;
use crate::backup::format::BackupHeader;
use crate::backup::repository::{Progress, RepositoryScope, RingHistory, SiteChange};
use crate::bulk::preflight::no_keyspace;
use crate::bulk::saved::SavedKeyspace;
use crate::definition::KeyspaceSpec;
use crate::failure::{Failure, FailureKind};
use crate::output;
use crate::ring_error::explain;
use anser_client::access::AccessList;
use anser_client::{Client, KeyspaceName};
use anser_model::KeyspaceId;
use anser_proto::quorum::gossip::PeerState;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Within this time, a node learns the ring of the members that it reaches, and finds the others dead.
const GOSSIP_WAIT: Duration = Duration::from_secs(10);

/// The subject of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BackupScope {
    pub kind: RepositoryScope,
    /// The header of its segments, without a time.
    pub header: BackupHeader,
    /// The IDs of the header's keyspaces, ascending.
    pub ids: Vec<KeyspaceId>,
    /// The IDs of all keyspaces of the cluster.
    pub existing: Vec<KeyspaceId>,
    /// The selected keyspaces without a feed.
    pub feedless: Vec<(KeyspaceId, SavedKeyspace)>,
    /// Those of them that the writer has no grant for.
    pub denied: BTreeSet<KeyspaceId>,
    /// The selected names that no keyspace has.
    pub absent: Vec<KeyspaceName>,
    /// The keyspaces that have a round in any generation.
    pub saved: BTreeMap<KeyspaceId, SavedHistory>,
    /// Why the access rules are left out.
    pub access_omitted: Option<Failure>,
    /// The access rules are those of this version, or of a later one.
    pub ring_version: u64,
    pub history: RingHistory,
}

/// What a new generation inherits of a saved keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SavedHistory {
    /// The time of its newest round.
    pub saved_ms: u64,
    /// Whether it has been read from a feed. It then fails without one, so that no one overlooks the loss.
    pub is_followed: bool,
    /// The replicas that its feed read last: `Some(None)` for those of all data centres.
    pub site: Option<Option<String>>,
    pub site_change: Option<SiteChange>,
}

impl BackupScope {
    /// The scope with only the keyspaces that have a feed. [`Self::keep_saved`] adds the others.
    pub async fn fetch(command: &RepositoryCommand<'_>, client: &Client) -> Result<BackupScope, Failure> {
        let ring = explain(client, client.newest_ring().await).await?;
        let mut keyspaces = KeyspaceSpec::all_in(&ring);
        let existing = keyspaces.iter().map(|known| known.keyspace.id).collect();
        let names: Vec<_> = keyspaces.iter().map(|it| (it.keyspace.id, it.keyspace.name.clone())).collect();
        let named = &command.keyspaces;
        keyspaces.retain(|known| named.is_empty() || named.contains(&known.keyspace.name));
        keyspaces.sort_by_key(|known| known.keyspace.id);
        let mut absent = named.clone();
        absent.retain(|name| keyspaces.iter().all(|known| known.keyspace.name != *name));
        let feedless = keyspaces.iter().filter(|known| known.feed.is_none());
        let feedless = feedless.map(|known| (known.keyspace.id, SavedKeyspace::from(known))).collect();
        keyspaces.retain(|known| known.feed.is_some());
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
        Ok(BackupScope {
            kind: RepositoryScope::Feeds,
            header,
            ids: keyspaces.iter().map(|known| known.keyspace.id).collect(),
            existing,
            feedless,
            denied: BTreeSet::new(),
            absent,
            saved: BTreeMap::new(),
            access_omitted,
            ring_version: ring.step(),
            history: RingHistory::new(ring.step(), ring.recent_changes(), &names, ring.hash_seed()),
        })
    }

    /// Notes the keyspaces that a generation has saved, and selects those without a feed that the repository
    /// holds. The reads of one that has lost its feed fail, so its points stay and age.
    pub fn keep_saved(&mut self, progress: &Progress) {
        for known in &progress.keyspaces {
            let Some(saved_ms) = known.saved_ms() else { continue };
            let history = self.saved.entry(known.id).or_default();
            history.is_followed |= !known.is_copied;
            if saved_ms >= history.saved_ms {
                history.saved_ms = saved_ms;
                history.site_change.clone_from(&known.site_change);
                if known.cursor.is_some() {
                    history.site = Some(known.site());
                }
            }
        }
        self.saved.retain(|id, _| self.existing.contains(id));
        for (id, keyspace) in &self.feedless {
            let is_new_copy = self.kind == RepositoryScope::All && !self.denied.contains(id);
            if (is_new_copy || self.saved.contains_key(id))
                && let Err(index) = self.ids.binary_search(id)
            {
                self.ids.insert(index, *id);
                self.header.keyspaces.insert(index, keyspace.clone());
            }
        }
    }

    /// Whether a keyspace of the header is copied whole.
    pub fn is_copied(&self, id: KeyspaceId) -> bool {
        self.kind == RepositoryScope::All && self.is_feedless(id) && !self.is_followed(id)
    }

    fn is_feedless(&self, id: KeyspaceId) -> bool {
        self.feedless.iter().any(|(other, _)| *other == id)
    }

    fn is_followed(&self, id: KeyspaceId) -> bool {
        self.saved.get(&id).is_some_and(|history| history.is_followed)
    }

    /// Leaves out a keyspace that the writer may not copy.
    pub fn deny(&mut self, id: KeyspaceId) {
        self.denied.insert(id);
        if let Ok(index) = self.ids.binary_search(&id) {
            self.ids.remove(index);
            self.header.keyspaces.remove(index);
        }
    }

    /// The selected keyspaces that exist, but are not in the header.
    pub fn omitted(&self) -> Vec<(KeyspaceId, KeyspaceName)> {
        let omitted = self.feedless.iter().filter(|(id, _)| !self.ids.contains(id));
        omitted.map(|(id, keyspace)| (*id, keyspace.name.clone())).collect()
    }

    /// For each selected keyspace that is not backed up, the reason.
    pub fn omissions(&self) -> Vec<Failure> {
        let mut reasons: Vec<Failure> = self.absent.iter().map(no_keyspace).collect();
        for (id, SavedKeyspace { name, .. }) in &self.feedless {
            if !self.ids.contains(id) && self.denied.contains(id) {
                let line = format!("this certificate may not read keyspace {name}; give it a read grant");
                reasons.push(Failure::new(FailureKind::NotAllowed, line));
            } else if !self.is_copied(*id) {
                reasons.push(Failure::usage(format!("keyspace {name} has no feed; {}", feed_advice(name))));
            }
        }
        reasons
    }

    /// Fails if a round could save nothing, or if the selection replaces all followed feeds with copies.
    pub fn check_not_empty(&self) -> Result<(), Failure> {
        let has_feeds = self.ids.iter().any(|id| !self.is_feedless(*id));
        let has_copies = self.ids.iter().any(|id| self.is_copied(*id));
        let deselects_feeds = self.saved.keys().any(|id| self.is_followed(*id) && !self.ids.contains(id));
        if has_feeds || (has_copies && !deselects_feeds) {
            return Ok(());
        }
        let reason = self.omissions().pop().or_else(|| {
            let name = &self.header.keyspaces.last()?.name;
            let line = "the repository follows the feeds of other keyspaces, and no selected one has a feed";
            Some(Failure::usage(line).and(format!("use another repository, or {}", feed_advice(name))))
        });
        Err(reason.unwrap_or_else(|| Failure::usage("there is no keyspace to back up")))
    }

    /// Whether the cluster has been rolled back since a generation got to `progress`.
    pub fn undoes(&self, progress: &Progress) -> bool {
        progress.ancestry.is_undone_in(&self.history)
    }

    /// Whether a saved keyspace still exists, but is no longer selected.
    pub fn deselects(&self, progress: &Progress) -> bool {
        let is_selected = |id: &KeyspaceId| self.ids.contains(id) || self.is_feedless(*id);
        progress.saved_ids().iter().any(|id| self.existing.contains(id) && !is_selected(id))
    }

    /// Warns of the omissions that `earlier` did not have.
    pub fn warn(&self, earlier: Option<&BackupScope>) {
        let known = earlier.map(BackupScope::omissions).unwrap_or_default();
        for reason in self.omissions() {
            if !known.contains(&reason) {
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

/// Returns once the ring that the client gets is that of most members, or else fails. The ring of a member
/// that has missed a change looks like a rollback.
pub(super) async fn check_majority(client: &Client) -> Result<(), Failure> {
    let mut members = explain(client, client.ring().await).await?.members();
    members.retain(|member| !member.is_away);
    let silent = client.undelivered_hints(&[]).await.silent;
    if members.iter().filter(|member| !silent.contains(&member.name)).count() > members.len() / 2 {
        return Ok(());
    }
    // The profile may lead to a single node, which must then be in touch with the others.
    tokio::time::sleep(GOSSIP_WAIT).await;
    let mut views = client.cluster().await?.members;
    views.retain(|view| view.state == PeerState::Alive && members.iter().any(|it| it.name == view.name));
    if views.len() > members.len() / 2 {
        return Ok(());
    }
    let line = format!(
        "the nodes show an earlier state of the cluster than the repository has, but only {} of {} members are \
         up; start the others, or use a new repository",
        views.len(),
        members.len()
    );
    Err(Failure::new(FailureKind::Unavailable, line))
}

/// How to give a keyspace a feed.
pub(super) fn feed_advice(name: &KeyspaceName) -> String {
    format!("turn it on with `anser keyspace alter {name} --feed 24h`")
}
