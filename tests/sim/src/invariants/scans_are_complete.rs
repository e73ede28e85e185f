//! I-29: a scan returns each key that exists throughout exactly once, at least as new as a get at its start
//! would, and no key that was deleted before. This holds under the conditions of I-8.
//!
//! The pages of a scan cover the hash space without overlap, so it suffices that each page is complete within
//! its range, and has no key outside it.

use super::{
    Read, ReadStart, blind_writes_supersede_older, no_phantom_values, short_id, siblings_are_concurrent,
    superseded_stays_hidden,
};
use crate::oracle::{Oracle, min_required};
use anser_model::{Context, Level, RingVersion};
use anser_proto::client::{GetReceipt, GetReply, ShownVersion};
use anser_proto::queries::range::RangeReply;
use anser_proto::queries::scan::{KeyContent, KeySelection, ScannedKey};
use bytes::Bytes;

/// The slots within the range of a page, each with the versions that the page returns for it.
pub(crate) type PageContents = Vec<(usize, Vec<ShownVersion>)>;

/// Checks the range and the order of a page that starts at the key `from` of its first position, and returns
/// its contents.
pub(crate) fn contents(
    oracle: &Oracle,
    keys: &KeySelection,
    from: &Bytes,
    page: &RangeReply,
) -> Result<PageContents, String> {
    let start = (keys.first, from);
    let end = page.next.as_ref().map(|next| (next.position, &next.key));
    if end.is_some_and(|end| end <= start || end.0 > keys.last) {
        return Err(format!("the page of {keys:?} continues at {:?}", page.next));
    }
    let mut slots = Vec::new();
    for (slot, known) in oracle.slots.iter().enumerate().filter(|(_, known)| known.keyspace == keys.keyspace)
    {
        let (partition, position) = oracle.initial.position_of(known.keyspace, &known.key);
        let place = (position.0, known.key.as_bytes());
        let is_in_range = start <= place && position.0 <= keys.last && partition == keys.partition;
        let is_in_page = is_in_range && end.is_none_or(|end| place < end);
        if is_in_page && known.key.as_bytes().starts_with(&keys.prefix) {
            slots.push((place, slot));
        }
    }
    slots.sort_unstable();
    match_entries(oracle, slots.into_iter().map(|(_, slot)| slot), &page.entries)
}

/// Assigns the entries of a page to the slots that it covers. Both must be in the same order.
pub(super) fn match_entries(
    oracle: &Oracle,
    slots: impl Iterator<Item = usize>,
    entries: &[ScannedKey],
) -> Result<PageContents, String> {
    let mut entries = entries.iter().peekable();
    let mut contents = Vec::new();
    for slot in slots {
        let key = &oracle.slots[slot].key;
        let (_, position) = oracle.initial.position_of(oracle.slots[slot].keyspace, key);
        let versions = match entries.next_if(|entry| (entry.position, &entry.key) == (position.0, key)) {
            None => Vec::new(),
            Some(entry) => match &entry.content {
                KeyContent::Values(versions) if !versions.is_empty() => versions.clone(),
                content => return Err(format!("a scan returned {key} with {content:?}")),
            },
        };
        contents.push((slot, versions));
    }
    match entries.next() {
        None => Ok(contents),
        Some(entry) => Err(format!("a page repeats or misplaces {}", entry.key)),
    }
}

/// The properties of a request that decide which writes it must reflect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requested {
    /// The time of the first attempt.
    pub at: u64,
    /// `None` for the keyspace's default.
    pub level: Option<Level>,
    /// Whether fallback nodes counted towards the level, which they never do for a page.
    pub has_fallbacks: bool,
}

/// Checks the versions of one key of an available keyspace as the result of a get.
pub(crate) fn check_key(
    oracle: &Oracle,
    slot: usize,
    versions: Vec<ShownVersion>,
    Requested { at, level, has_fallbacks }: Requested,
) -> Result<(), String> {
    let known = &oracle.slots[slot];
    let level = level.unwrap_or(known.read);
    let needed = if has_fallbacks { 0 } else { min_required(level, &known.sites).unwrap_or(0) };
    // Below a majority, the page may have been served only by a replica that has been replaced since.
    let is_lone = known.moved > oracle.initial.ring_version && 2 * needed <= known.nodes.len();
    let start = ReadStart { at, slot, needed: if is_lone { 0 } else { needed }, ..ReadStart::default() };
    // The checks below use neither a context nor a receipt, which a scan does not return.
    let receipt = GetReceipt { replicas: 0, answered: 0, fallbacks: 0, step: RingVersion(0), level };
    let reply = GetReply { versions, context: String::new(), receipt };
    let shown = no_phantom_values::check(oracle, slot, &reply)?;
    let read = Read { start: &start, reply: &reply, context: Context::default(), rids: Vec::new(), shown };
    siblings_are_concurrent::check(oracle, &read.shown)?;
    superseded_stays_hidden::check(oracle, &read)?;
    blind_writes_supersede_older::check(oracle, &read)?;
    let accounts_for = |write: usize| {
        let written = &oracle.writes[write];
        read.shown.contains(&write) || written.is_delete || written.collected
    };
    let is_missing =
        |write: &&usize| read.must_see(oracle, **write) && !oracle.any_successor(**write, accounts_for);
    match known.writes.iter().find(is_missing) {
        None => Ok(()),
        Some(write) => Err(format!(
            "a page requested at {at} us returned {:?}, missing the acknowledged write {} (number {write})",
            read.shown,
            short_id(&oracle.writes[*write].rid)
        )),
    }
}
