//! I-29: a scan returns each key that exists throughout exactly once, at least as new as a get at its start
//! would, and no key that was deleted before.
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
use anser_proto::scan::{KeyContent, ScanReply, ScanRequest};

/// The slots within the range of a page, each with the versions that the page returns for it.
pub(crate) type Contents = Vec<(usize, Vec<ShownVersion>)>;

/// Checks a page of an available keyspace that was first requested at time `at`.
pub(crate) fn check(oracle: &Oracle, request: &ScanRequest, page: &ScanReply, at: u64) -> Result<(), String> {
    contents(oracle, request, page)?.into_iter().try_for_each(|(slot, versions)| {
        let level = request.level.unwrap_or(oracle.slots[slot].read);
        check_key(oracle, slot, level, versions, at).map_err(|why| format!("in a scan of key {slot}, {why}"))
    })
}

/// Checks the range and the order of a page, and returns its contents.
pub(crate) fn contents(oracle: &Oracle, request: &ScanRequest, page: &ScanReply) -> Result<Contents, String> {
    let keys = &request.keys;
    if page.next.is_some_and(|next| next <= keys.first || next > keys.last) {
        return Err(format!("the page of {keys:?} continues at {:?}", page.next));
    }
    let mut slots = Vec::new();
    for (slot, known) in oracle.slots.iter().enumerate().filter(|(_, known)| known.keyspace == keys.keyspace)
    {
        let (partition, position) = oracle.initial.position_of(known.keyspace, &known.key);
        let is_in_range = (keys.first..=keys.last).contains(&position.0) && partition == keys.partition;
        let is_in_page = is_in_range && page.next.is_none_or(|next| position.0 < next);
        if is_in_page && known.key.as_bytes().starts_with(&keys.prefix) {
            slots.push((position.0, &known.key, slot));
        }
    }
    slots.sort_unstable();
    let mut entries = page.entries.iter().peekable();
    let mut contents = Vec::new();
    for (position, key, slot) in slots {
        let versions = match entries.next_if(|entry| (entry.position, &entry.key) == (position, key)) {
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
        Some(entry) => Err(format!("the page of {keys:?} repeats or misplaces {}", entry.key)),
    }
}

/// Checks the versions of one key as the result of a get.
fn check_key(
    oracle: &Oracle,
    slot: usize,
    level: Level,
    versions: Vec<ShownVersion>,
    at: u64,
) -> Result<(), String> {
    let known = &oracle.slots[slot];
    let needed = min_required(level, &known.sites).unwrap_or(0);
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
