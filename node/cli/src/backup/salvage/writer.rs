//! Converts key states to the entries of a backup, as a scan and a snapshot do, and writes them.
//!
//! Invariant: a transaction's draft is saved exactly if the directory has its commit record.

use super::inventory::Inventory;
use super::report::{Doubt, DoubtfulKeys, SalvageReport};
use super::spool::PageSpool;
use crate::backup::contents::{BackupContents, KeyCounts};
use crate::backup::format::{BackupEncoder, BackupHeader, BackupSummary};
use crate::bulk::full_scan::needs_pieces;
use crate::bulk::saved::{Piece, SavedKey};
use crate::bulk::sink::write_failure;
use crate::clock::now_ms;
use crate::failure::Failure;
use anser_client::Revision;
use anser_client::scan::ScanEntry;
use anser_client::types::StoredCollection;
use anser_model::types::operation::{self, Bookmark, DecodedImage, Image, Kind, Value};
use anser_model::types::pages::{PageKeys, is_page_key};
use anser_model::{Key, KeyState, KeyspaceId, PartitionId};
use anser_node::offline::typed_content;
use anser_proto::drivers::snapshot::{ContentReader, ReadStep, Unresolvable};
use anser_proto::queries::snapshot::PinnedKey;
use anser_storage::store::salvage::SalvagedEntry;
use std::fs::File;
use std::io::Write;
use std::mem;
use std::path::Path;

/// The keys of one keyspace in one partition, which are adjacent in the store.
#[derive(Clone, Copy)]
struct Section {
    partition: PartitionId,
    keyspace: KeyspaceId,
    /// The keyspace's index in the header.
    index: usize,
    is_linearizable: bool,
    is_partial: bool,
}

/// A backup that is being written.
pub(super) struct SalvageWriter<'a> {
    inventory: &'a Inventory,
    header: BackupHeader,
    encoder: BackupEncoder,
    file: File,
    bytes: u64,
    counts: Vec<KeyCounts>,
    doubtful: DoubtfulKeys,
    section: Option<Section>,
    /// The keyspace's index that the encoder was last given.
    selected: Option<usize>,
    spool: PageSpool,
    /// The section's paged collections, whose images are in the spool.
    paged: Vec<Key>,
}

impl<'a> SalvageWriter<'a> {
    pub fn start(inventory: &'a Inventory, scratch: &Path, file: File) -> Result<SalvageWriter<'a>, Failure> {
        let header = inventory.header(now_ms());
        let (encoder, first) = BackupEncoder::start(header.clone());
        let mut writer = SalvageWriter {
            inventory,
            counts: vec![KeyCounts::default(); header.keyspaces.len()],
            header,
            encoder,
            file,
            bytes: 0,
            doubtful: DoubtfulKeys::default(),
            section: None,
            selected: None,
            spool: PageSpool::create(scratch)?,
            paged: Vec::new(),
        };
        writer.write(&first)?;
        Ok(writer)
    }

    /// Takes the next key of the store.
    pub fn add(&mut self, entry: SalvagedEntry) -> Result<(), Failure> {
        let Some((partition, keyspace, key)) = entry.key.parts() else { return Ok(()) };
        let Some(section) = self.enter(partition, keyspace)? else { return Ok(()) };
        if section.is_linearizable && is_page_key(key.as_bytes()) {
            // An unreadable page is reported with the collection that needs it.
            let page = entry.state.as_ref().and_then(|state| state.register()?.entry());
            let Some(Value::Bytes(page)) = page.map(|page| &page.value) else { return Ok(()) };
            return self.spool.put(&key, page);
        }
        let Some(state) = &entry.state else {
            self.doubt(Doubt::Unreadable, section, &key);
            return Ok(());
        };
        if entry.may_be_stale {
            self.doubt(Doubt::Stale, section, &key);
        } else if section.is_partial && state.has_value() {
            self.doubt(Doubt::Partial, section, &key);
        }
        if section.is_linearizable {
            return self.add_register(section, key, state);
        }
        match typed_content(state, self.header.started_at_ms) {
            Some(content) => self.save(section, ScanEntry::of_available(key, content).into()),
            None => Ok(()),
        }
    }

    /// Completes and syncs the file, unless damage has left it without keys.
    pub fn finish(mut self, problems: Vec<String>) -> Result<SalvageReport, Failure> {
        self.end_section()?;
        let keys = self.encoder.keys();
        if keys == 0 && (!problems.is_empty() || self.doubtful.has_losses()) {
            let cause = problems.first().map_or("the values are unreadable", String::as_str);
            return Err(Failure::usage(format!("found no key to save, and wrote no backup: {cause}")));
        }
        let summary =
            BackupSummary { keys, unread_nodes: self.inventory.other_members(), ..BackupSummary::default() };
        let last = mem::take(&mut self.encoder).finish(summary.clone());
        self.write(&last)?;
        if self.file.metadata().map_err(|error| write_failure(&error))?.is_file() {
            self.file.sync_all().map_err(|error| write_failure(&error))?;
        }
        let SalvageWriter { header, counts, bytes, doubtful, .. } = self;
        let contents =
            BackupContents { header, keys: counts, summary, bytes, bases: Vec::new(), access_omitted: None };
        Ok(SalvageReport { contents, problems, doubtful })
    }

    /// Starts or continues a section. Returns `None` for a dropped keyspace.
    fn enter(&mut self, partition: PartitionId, keyspace: KeyspaceId) -> Result<Option<Section>, Failure> {
        if self.section.is_none_or(|section| section.partition != partition || section.keyspace != keyspace) {
            self.end_section()?;
            let inventory = self.inventory;
            self.section = inventory.keyspaces.get(&keyspace).map(|saved| Section {
                partition,
                keyspace,
                index: inventory.keyspaces.range(..keyspace).count(),
                is_linearizable: saved.is_linearizable,
                is_partial: inventory.is_partial(partition, keyspace),
            });
        }
        Ok(self.section)
    }

    /// Saves the section's paged collections, now that all their pages are in the spool.
    fn end_section(&mut self) -> Result<(), Failure> {
        let Some(section) = self.section.take() else { return Ok(()) };
        for key in mem::take(&mut self.paged) {
            let image = self.spool.get(&key)?.and_then(|image| postcard::from_bytes::<Image>(&image).ok());
            match image.as_ref().and_then(Image::decode) {
                Some(content) => self.save_register(section, &key, content)?,
                None => self.doubt(Doubt::Unreadable, section, &key),
            }
        }
        self.spool.clear();
        Ok(())
    }

    /// Takes the latest proposal that the node has accepted for a key.
    fn add_register(&mut self, section: Section, key: Key, state: &KeyState) -> Result<(), Failure> {
        let Some(pinned) = state.register().and_then(|register| PinnedKey::of(0, key, register)) else {
            return Ok(());
        };
        let PinnedKey { key, content: mut image, draft, .. } = pinned;
        match draft {
            Some(draft) if self.inventory.commits.contains(&draft.transaction) => image = draft.content,
            // Unlike a snapshot, one node may lack the commit record of a transaction that has committed.
            Some(_) => self.doubt(Doubt::Undecided, section, &key),
            None => {}
        }
        let Some(content) = image.decode() else {
            self.doubt(Doubt::Unreadable, section, &key);
            return Ok(());
        };
        let Some(entry) = content.entry.as_ref().filter(|entry| !entry.is_expired(self.header.started_at_ms))
        else {
            return Ok(());
        };
        if !entry.value.is_paged() {
            return self.save_register(section, &key, content);
        }
        self.spool.put(&key, &postcard::to_extend(&image, Vec::<u8>::new()).map_err(Failure::bug)?)?;
        self.paged.push(key);
        Ok(())
    }

    fn save_register(&mut self, section: Section, key: &Key, content: DecodedImage) -> Result<(), Failure> {
        let whole =
            self.read(section, key, &mut ContentReader::new(content.clone()), ContentReader::whole)?;
        match whole.map(|whole| ScanEntry::of_register(key.clone(), whole)) {
            Some(entry) if !needs_pieces(&entry) => self.save(section, entry.into()),
            // If a page is missing, the pieces before it are still readable.
            Some(_) | None => self.save_pieces(section, key, ContentReader::new(content)),
        }
    }

    /// Saves a collection in pieces, up to its first missing page.
    fn save_pieces(&mut self, section: Section, key: &Key, mut reader: ContentReader) -> Result<(), Failure> {
        let mut next = self.read(section, key, &mut reader, |reader| reader.piece(None))?;
        if next.is_none() {
            self.doubt(Doubt::Unreadable, section, key);
        }
        let mut offset = 0;
        while let Some(piece) = next.take() {
            // Only the next piece tells whether this one is the last.
            next = self.following_piece(section, key, &mut reader, piece.next)?;
            let collection = StoredCollection::new(piece.elements, piece.summary.expires_at_ms);
            let place = Piece { offset, is_last: next.is_none() };
            offset += collection.len();
            let saved = SavedKey {
                key: key.clone(),
                versions: Vec::new(),
                collections: vec![collection],
                revision: Some(Revision::new(piece.summary.revision.0)),
                piece: Some(place),
            };
            self.save(section, saved)?;
        }
        Ok(())
    }

    /// The next piece that has elements. After a missing page, only the header of a stream follows, so that a
    /// restore reuses no ID.
    fn following_piece(
        &mut self,
        section: Section,
        key: &Key,
        reader: &mut ContentReader,
        mut unread: Option<Bookmark>,
    ) -> Result<Option<operation::Piece>, Failure> {
        while let Some(mut bookmark) = unread {
            let Some(mut piece) = self.read(section, key, reader, |reader| reader.piece(Some(&bookmark)))?
            else {
                self.doubt(Doubt::Truncated, section, key);
                if bookmark.kind != Kind::Stream {
                    return Ok(None);
                }
                reader.abandon_read();
                bookmark.after = bookmark.through.clone();
                return self.read(section, key, reader, |reader| reader.piece(Some(&bookmark)));
            };
            piece.elements = piece.elements.without_derived();
            if !piece.elements.is_empty() {
                return Ok(Some(piece));
            }
            unread = piece.next;
        }
        Ok(None)
    }

    /// Repeats a read until it has all its pages. Returns `None` if one is missing or invalid.
    fn read<T>(
        &self,
        section: Section,
        key: &Key,
        reader: &mut ContentReader,
        step: impl Fn(&mut ContentReader) -> Result<ReadStep<T>, Unresolvable>,
    ) -> Result<Option<T>, Failure> {
        loop {
            let references = match step(reader) {
                Ok(ReadStep::Done(done)) => return Ok(Some(done)),
                Ok(ReadStep::Load(references)) => references,
                Err(_) => return Ok(None),
            };
            let page_keys = PageKeys::new(key, section.partition);
            let mut pages = Vec::new();
            for reference in &references {
                pages.extend(self.spool.get(&page_keys.key(reference.id))?);
            }
            if reader.add_pages(&references, pages).is_err() {
                return Ok(None);
            }
        }
    }

    fn doubt(&mut self, doubt: Doubt, section: Section, key: &Key) {
        if let Some(keyspace) = self.header.keyspaces.get(section.index) {
            self.doubtful.add(doubt, &keyspace.name, key);
        }
    }

    fn save(&mut self, section: Section, saved: SavedKey) -> Result<(), Failure> {
        if self.selected.replace(section.index) != Some(section.index) {
            self.encoder.keyspace(section.index);
        }
        if let Some(counts) = self.counts.get_mut(section.index) {
            counts.add(&saved);
        }
        let bytes = self.encoder.key(saved);
        self.write(&bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|error| write_failure(&error))
    }
}
