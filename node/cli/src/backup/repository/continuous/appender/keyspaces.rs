//! The keyspaces of a generation: their selection, the sites of their feeds, and the copies of those without.

use super::Appender;
use crate::backup::format::SegmentItem;
use crate::backup::repository::continuous::scope::BackupScope;
use crate::backup::repository::{KeyspaceProgress, OmittedKeyspaces, PointStart, SegmentKind, SiteChange};
use crate::bulk::full_scan::Omissions;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use crate::failure::Failure;
use anser_client::feed::FeedCursor;
use anser_model::KeyspaceId;
use std::mem;

impl Appender {
    /// Applies a scope to the following segments. No segment may be open.
    pub(super) async fn adopt(&mut self, scope: &BackupScope) -> Result<(), Failure> {
        let omitted = scope.omitted();
        if self.omitted.as_ref() != Some(&omitted) {
            self.progress.omitted = OmittedKeyspaces::seal(&omitted, &self.recipients).await?;
            self.omitted = Some(omitted);
            self.has_news = true;
        }
        let ids = self.progress.keyspaces.iter().map(|known| &known.id);
        let has_access = scope.access_omitted.is_none();
        self.has_news |= self.header != scope.header || ids.ne(&scope.ids) || self.has_access != has_access;
        self.select(scope);
        Ok(())
    }

    /// Keeps the cursors of the scope's keyspaces. The others are forgotten, so a keyspace that returns is
    /// read in full.
    pub(super) fn select(&mut self, scope: &BackupScope) {
        self.has_access = scope.access_omitted.is_none();
        self.header.clone_from(&scope.header);
        self.saved.clone_from(&scope.saved);
        self.progress.scope = scope.kind;
        self.progress.ring_version = Some(scope.ring_version);
        self.progress.existing.clone_from(&scope.existing);
        self.progress.ancestry.advance(&scope.history);
        let earlier = mem::take(&mut self.progress.keyspaces);
        for &id in &scope.ids {
            let is_copied = scope.is_copied(id);
            let site_change = scope.saved.get(&id).and_then(|history| history.site_change.clone());
            let known = match earlier.iter().find(|known| known.id == id) {
                Some(known) if known.is_copied == is_copied => known.clone(),
                // It has got a feed, whose first round resynchronizes the copy.
                Some(known) if known.is_copied => {
                    KeyspaceProgress { is_copied, is_read: false, ..known.clone() }
                }
                _ => KeyspaceProgress { is_copied, site_change, ..KeyspaceProgress::new(id) },
            };
            self.progress.keyspaces.push(known);
        }
    }

    /// The cursor of the keyspace with this index in the header.
    pub fn cursor(&self, keyspace: usize) -> Result<Option<FeedCursor>, Failure> {
        let text = self.progress.keyspaces.get(keyspace).and_then(|known| known.cursor.as_deref());
        text.map(str::parse::<FeedCursor>).transpose().map_err(Failure::usage)
    }

    /// The indexes of the keyspaces that an exact point after the last round covers.
    pub fn snapshot_keyspaces(&self) -> Vec<usize> {
        let mut indexes = self.exact_keyspaces();
        indexes
            .retain(|index| self.progress.keyspaces.get(*index).is_some_and(|it| it.behind_since.is_none()));
        indexes
    }

    /// The indexes of the keyspaces that get an exact point every `--exact-every`.
    pub fn exact_keyspaces(&self) -> Vec<usize> {
        let mut indexes = self.linearizable_keyspaces();
        indexes.retain(|index| self.progress.keyspaces.get(*index).is_some_and(|known| !known.is_copied));
        indexes
    }

    /// The indexes of the keyspaces that can have exact points. A part has none, since the commit records of
    /// its transactions are in all parts.
    fn linearizable_keyspaces(&self) -> Vec<usize> {
        if self.header.part != BackupPart::ALL {
            return Vec::new();
        }
        let keyspaces = self.header.keyspaces.iter().enumerate();
        keyspaces.filter(|(_, keyspace)| keyspace.is_linearizable).map(|(index, _)| index).collect()
    }

    /// Compares the site of a feed's batch with that of its previous one. Records and returns a change.
    pub fn note_site(&mut self, keyspace: usize, site: Option<&str>) -> Option<SiteChange> {
        let known = self.progress.keyspaces.get_mut(keyspace)?;
        let history = self.saved.get(&known.id);
        let from = if known.cursor.is_some() { known.site() } else { history?.site.clone()? };
        if from.as_deref() == site {
            return None;
        }
        let before_ms = known.saved_ms().or(history.map(|history| history.saved_ms))?;
        self.has_news = true;
        Some(known.site_change.insert(SiteChange { from, before_ms }).clone())
    }

    /// Records whether the keyspaces that are being read can lack the writes of some nodes (I-591).
    pub fn note_unread(&mut self, has_unread: bool) {
        self.has_unread = has_unread;
        for known in &mut self.progress.keyspaces {
            known.unread.since_round |= has_unread;
        }
    }

    /// The index of a keyspace, if it is still copied.
    pub fn index_of_copy(&self, id: KeyspaceId) -> Option<usize> {
        self.progress.keyspaces.iter().position(|known| known.id == id && known.is_copied)
    }

    /// Starts the copy of a keyspace, and returns its ID and definition. Its earlier points stay.
    pub fn begin_copy(&mut self, keyspace: usize) -> Result<(KeyspaceId, SavedKeyspace), Failure> {
        let start = self.next_start()?;
        let found = self.progress.keyspaces.get_mut(keyspace).zip(self.header.keyspaces.get(keyspace));
        let (known, definition) =
            found.ok_or_else(|| Failure::bug("a copied keyspace is not in the header"))?;
        known.is_read = false;
        known.behind_since = Some(start);
        known.unread.since_round = self.has_unread;
        Ok((known.id, definition.clone()))
    }

    /// Completes a batch of a copy.
    pub fn end_copy_batch(&mut self, keyspace: usize) {
        if self.is_in_batch {
            self.encode(keyspace, SegmentItem::BatchEnd);
        }
    }

    /// Completes a copy. The end of the next round makes it a point.
    pub fn end_copy(&mut self, keyspace: usize, omissions: &Omissions) {
        // This opens a segment for the summary, if the last batch has been stored.
        self.encode(keyspace, SegmentItem::BatchEnd);
        let pairs = [(&mut self.summary.torn, &omissions.torn), (&mut self.summary.lost, &omissions.lost)];
        for (recorded, found) in pairs {
            recorded.count += found.unnamed();
            for (name, key) in &found.named {
                recorded.add(name, key.clone());
            }
        }
        if let Some(known) = self.progress.keyspaces.get_mut(keyspace) {
            known.is_read = true;
            known.unread.since_round |= !omissions.unread_nodes.is_empty();
        }
    }

    /// Whether a round that ended now would be a point of any keyspace.
    pub fn has_point(&self) -> bool {
        let keyspaces = &self.progress.keyspaces;
        let has_only_copies = keyspaces.iter().all(|known| known.is_copied);
        keyspaces.iter().any(|known| known.is_read || (has_only_copies && known.round.is_some()))
    }

    /// After a round, stores the exact point of a linearizable keyspace whose copy has none yet. The copy is
    /// a snapshot, so the point needs no items. Returns whether there was such a keyspace.
    pub async fn store_exact_copy(&mut self) -> Result<bool, Failure> {
        let found = self.linearizable_keyspaces().into_iter().find_map(|index| {
            let known = self.progress.keyspaces.get(index)?;
            // An exact point includes all earlier rounds, and thus also a later, unfinished copy.
            let round = known.round.filter(|_| known.is_copied && known.behind_since.is_none())?;
            let has_exact = known.exact.is_some_and(|exact| exact.last_segment > round.last_segment);
            (!has_exact).then_some((index, round.started_ms))
        });
        let Some((index, time_ms)) = found else { return Ok(false) };
        self.recover().await?;
        let start = PointStart { time_ms, ..self.start_point()? };
        let ended_ms = self.clock.next_ms()?;
        self.kind = SegmentKind::Exact;
        self.end_exact(&[index], start, ended_ms).await?;
        Ok(true)
    }
}
