//! A stream as plain maps. It shares only the types of commands and replies with the product.
//!
//! Deliberately absent: size limits, approximate trims, the options of claims, the times of consumers and the
//! lag of groups. The tests of `wire/model` and the comparison with Redis cover those.

use anser_model::types::operation::{
    Claimant, Command, End, GroupCommand, GroupInfo, GroupPosition, KeyCommand, NewStreamId, PendingEntry,
    Rejection, Reply, StreamCommand, StreamEntry, StreamId, StreamRejection, StreamReply, TrimThreshold,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A search for idle entries examines this many for each that it may claim.
const EXAMINED_PER_CLAIM: usize = 10;

type EntriesById = BTreeMap<StreamId, StreamEntry>;

/// The default is an absent key.
#[derive(Debug, Default)]
pub(crate) struct StreamModel {
    exists: bool,
    last_id: StreamId,
    entries: EntriesById,
    groups: BTreeMap<Bytes, GroupModel>,
}

#[derive(Debug)]
struct GroupModel {
    last_delivered_id: StreamId,
    pending: BTreeMap<StreamId, PendingEntry>,
}

impl StreamModel {
    /// Runs a command at this time.
    pub fn run(&mut self, command: &Command, now_ms: u64) -> Reply {
        match command {
            Command::Stream { command, .. } => self.run_on_stream(command, now_ms),
            Command::Key(KeyCommand::Delete) => integer(usize::from(std::mem::take(self).exists)),
            // A request that was undone has no place in the history.
            Command::Key(KeyCommand::AllOrNothing { .. }) => Reply::Done,
            other => unreachable!("no client of streams sends {other:?}"),
        }
    }

    fn run_on_stream(&mut self, command: &StreamCommand, now_ms: u64) -> Reply {
        match command {
            StreamCommand::Add { id, fields, trim, creates_key: true } => {
                let id = match id {
                    NewStreamId::Generated if now_ms > self.last_id.ms => StreamId { ms: now_ms, seq: 0 },
                    NewStreamId::Generated => StreamId { ms: self.last_id.ms, seq: self.last_id.seq + 1 },
                    NewStreamId::Exact(id) if *id > self.last_id => *id,
                    NewStreamId::Exact(_) => return rejected(StreamRejection::IdTooSmall),
                    NewStreamId::InMs(_) => unreachable!("no client of streams sends {id:?}"),
                };
                self.exists = true;
                self.last_id = id;
                self.entries.insert(id, StreamEntry { id, fields: fields.clone() });
                if let Some(trim) = trim {
                    self.trim(trim.keep);
                }
                StreamReply::Id(id).into()
            }
            StreamCommand::Length => integer(self.entries.len()),
            StreamCommand::LastId => StreamReply::Id(self.last_id).into(),
            StreamCommand::Range { first, last, from, count } => {
                let within = self.entries.values().filter(|entry| (*first..=*last).contains(&entry.id));
                let entries = match from {
                    End::Front => within.take(*count as usize).cloned().collect(),
                    End::Back => within.rev().take(*count as usize).cloned().collect(),
                };
                StreamReply::Entries(entries).into()
            }
            StreamCommand::Read { after, count } => {
                StreamReply::Entries(following(&self.entries, *after, *count)).into()
            }
            StreamCommand::Trim(trim) => integer(self.trim(trim.keep)),
            StreamCommand::Delete(ids) => remove_where(&mut self.entries, |entry| ids.contains(&entry.id)),
            StreamCommand::Groups if !self.exists => Reply::Rejected(Rejection::NoSuchKey),
            StreamCommand::Groups => {
                let groups = self.groups.iter().map(|(name, group)| {
                    group_info(name, group.last_delivered_id, group.pending.len() as u64)
                });
                StreamReply::Groups(groups.collect()).into()
            }
            StreamCommand::Group { group, command } => self.run_on_group(group, command, now_ms),
            other => unreachable!("no client of streams sends {other:?}"),
        }
    }

    /// Returns the number of removed entries.
    fn trim(&mut self, keep: TrimThreshold) -> usize {
        let excess = match keep {
            TrimThreshold::MaxLength(length) => self.entries.len().saturating_sub(length as usize),
            TrimThreshold::MinId(id) => self.entries.range(..id).count(),
        };
        for _ in 0..excess {
            self.entries.pop_first();
        }
        excess
    }

    fn run_on_group(&mut self, name: &Bytes, command: &GroupCommand, now_ms: u64) -> Reply {
        match (command, self.groups.get_mut(name)) {
            (GroupCommand::Create { .. }, Some(_)) => rejected(StreamRejection::GroupExists),
            (GroupCommand::Create { after, creates_key: true, .. }, None) => {
                let last_delivered_id = after.unwrap_or(self.last_id);
                self.groups.insert(name.clone(), GroupModel { last_delivered_id, pending: BTreeMap::new() });
                self.exists = true;
                Reply::Done
            }
            (GroupCommand::Acknowledge(_), None) => integer(0),
            _ if !self.exists => Reply::Rejected(Rejection::NoSuchKey),
            (GroupCommand::Destroy, _) => integer(usize::from(self.groups.remove(name).is_some())),
            (_, None) => rejected(StreamRejection::NoGroup),
            (_, Some(group)) => group.run(command, &self.entries, now_ms),
        }
    }
}

impl GroupModel {
    fn run(&mut self, command: &GroupCommand, entries: &EntriesById, now_ms: u64) -> Reply {
        match command {
            GroupCommand::SetId { after: Some(id), .. } => {
                self.last_delivered_id = *id;
                Reply::Done
            }
            GroupCommand::ReadNew { consumer, count, needs_ack } => {
                let delivered = following(entries, self.last_delivered_id, *count);
                for id in delivered.iter().map(|entry| entry.id) {
                    self.last_delivered_id = id;
                    if *needs_ack {
                        let consumer = consumer.clone();
                        self.pending
                            .insert(id, PendingEntry { id, consumer, delivered_ms: now_ms, deliveries: 1 });
                    }
                }
                StreamReply::Entries(delivered).into()
            }
            GroupCommand::ReadPending { consumer, after, count } => {
                let owned = self.pending.values_mut().filter(|it| it.consumer == *consumer && it.id > *after);
                let delivered = owned.take(*count as usize).map(|pending| {
                    let Some(entry) = entries.get(&pending.id) else { return without_fields(pending.id) };
                    pending.delivered_ms = now_ms;
                    pending.deliveries += 1;
                    entry.clone()
                });
                StreamReply::Entries(delivered.collect()).into()
            }
            GroupCommand::Undelivered => integer(following(entries, self.last_delivered_id, u64::MAX).len()),
            GroupCommand::Acknowledge(ids) => remove_where(&mut self.pending, |it| ids.contains(&it.id)),
            GroupCommand::DeleteConsumer(name) => remove_where(&mut self.pending, |it| it.consumer == *name),
            GroupCommand::Pending { first, last, count, idle_ms_min, consumer } => {
                let matching = self.pending.values().filter(|pending| {
                    (*first..=*last).contains(&pending.id)
                        && consumer.as_ref().is_none_or(|owner| *owner == pending.consumer)
                        && now_ms.saturating_sub(pending.delivered_ms) >= *idle_ms_min
                });
                StreamReply::Pending { now_ms, pending: matching.take(*count as usize).cloned().collect() }
                    .into()
            }
            GroupCommand::Claim { claimant, ids, .. } => {
                let claimed = ids.iter().filter_map(|id| self.claim(*id, claimant, entries, now_ms));
                StreamReply::Entries(claimed.collect()).into()
            }
            GroupCommand::AutoClaim { claimant, first, count } => {
                self.claim_idle(*first, *count as usize, claimant, entries, now_ms).into()
            }
            // Only the marker is asked, and it has none.
            GroupCommand::Consumers => StreamReply::Consumers { now_ms, consumers: Vec::new() }.into(),
            other => unreachable!("no client of streams sends {other:?}"),
        }
    }

    /// Transfers a pending entry if it is idle, or drops it if its entry is gone.
    fn claim(
        &mut self,
        id: StreamId,
        claimant: &Claimant,
        entries: &EntriesById,
        now_ms: u64,
    ) -> Option<StreamEntry> {
        let Some(entry) = entries.get(&id) else {
            self.pending.remove(&id);
            return None;
        };
        let pending = self.pending.get_mut(&id)?;
        if now_ms.saturating_sub(pending.delivered_ms) < claimant.idle_ms_min {
            return None;
        }
        pending.consumer = claimant.consumer.clone();
        pending.delivered_ms = now_ms;
        if claimant.ids_only {
            return Some(without_fields(id));
        }
        pending.deliveries += 1;
        Some(entry.clone())
    }

    fn claim_idle(
        &mut self,
        first: StreamId,
        count: usize,
        claimant: &Claimant,
        entries: &EntriesById,
        now_ms: u64,
    ) -> StreamReply {
        let ids: Vec<StreamId> = self.pending.range(first..).map(|(id, _)| *id).collect();
        let mut claimed: Vec<StreamEntry> = Vec::new();
        let mut deleted = Vec::new();
        for (examined, id) in ids.into_iter().enumerate() {
            if claimed.len() + deleted.len() == count || examined == count * EXAMINED_PER_CLAIM {
                return StreamReply::Claimed { next: id, entries: claimed, deleted };
            }
            claimed.extend(self.claim(id, claimant, entries, now_ms));
            if !entries.contains_key(&id) {
                deleted.push(id);
            }
        }
        StreamReply::Claimed { next: StreamId::MIN, entries: claimed, deleted }
    }
}

/// A reply of the product, without the numbers that the model lacks.
pub(crate) fn modelled_part(reply: &Reply) -> Reply {
    if let Reply::Stream(reply) = reply
        && let StreamReply::Groups(groups) = &**reply
    {
        let groups = groups
            .iter()
            .map(|group| group_info(&group.name, group.position.last_delivered_id, group.pending_count));
        return StreamReply::Groups(groups.collect()).into();
    }
    reply.clone()
}

fn group_info(name: &Bytes, last_delivered_id: StreamId, pending_count: u64) -> GroupInfo {
    GroupInfo {
        name: name.clone(),
        position: GroupPosition { last_delivered_id, entries_read: None },
        lag: None,
        consumer_count: 0,
        pending_count,
        pending: Vec::new(),
        consumers: Vec::new(),
    }
}

fn following(entries: &EntriesById, after: StreamId, count: u64) -> Vec<StreamEntry> {
    entries.values().filter(|entry| entry.id > after).take(count as usize).cloned().collect()
}

/// The reply is the number of removed values.
fn remove_where<T>(values: &mut BTreeMap<StreamId, T>, is_removed: impl Fn(&T) -> bool) -> Reply {
    let before = values.len();
    values.retain(|_, value| !is_removed(value));
    integer(before - values.len())
}

fn without_fields(id: StreamId) -> StreamEntry {
    StreamEntry { id, fields: Vec::new() }
}

fn integer(number: usize) -> Reply {
    Reply::Integer(number as i64)
}

fn rejected(rejection: StreamRejection) -> Reply {
    Reply::Rejected(Rejection::Stream(rejection))
}
