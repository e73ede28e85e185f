//! Routes the requests of scans, snapshots and change feeds to the readers whose limits apply to them.

use super::ShardRequests;
use super::page::PageRequest;
use crate::feed::changes::ChangeFilter;
use crate::feed::lookups::{LookupRequest, LookupTarget};
use crate::queries::pins;
use crate::requester::Requester;
use crate::shard::Shard;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Now, Outbox, PinEnd};
use anser_model::merkle::TreeId;
use anser_proto::feed::changes::{ChangeListing, ListChanges, LookUpChanges};
use anser_proto::queries::pin::{PinAction, PinReply};
use anser_proto::queries::range::KeyBounds;
use anser_proto::replicate::ReplicaReply;

impl ShardRequests {
    pub(super) fn list(&mut self, shard: &mut Shard, now: Now, request: PageRequest, out: &mut Outbox) {
        if request.is_foreground() {
            self.listings.throttle.on_foreground_request(now.tick);
            self.ranges.on_request(shard, now, request, out);
        } else {
            self.listings.on_request(shard, now, request, out);
        }
    }

    pub(super) fn on_pin_request(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        action: PinAction,
        out: &mut Outbox,
    ) {
        if let Err(refusal) = pins::admit(shard, &requester) {
            return shard.refuse(&requester, refusal, out);
        }
        // The timer may be late. The writes that it frees must not wait for a new hold too.
        if shard.pins.due_at().is_some_and(|at| at <= now.tick) {
            shard.expire_pins(now, out);
            self.release_held(shard, now, out);
        }
        let status = |exists| if exists { PinReply::Kept } else { PinReply::Gone };
        let reply = match action {
            PinAction::CountShards => {
                PinReply::Shards(u16::try_from(shard.config.shards).unwrap_or(u16::MAX))
            }
            // Nobody would resume this hold. A duplicate is not answered with the existing pin, since a
            // restarted coordinator may reuse the ID for a later cut.
            PinAction::Hold(_) if requester.has_expired(now) || shard.pins.has_pin_for(&requester) => return,
            PinAction::Hold(keyspaces) => {
                match pins::hold(shard, &self.hints, now, &requester, &keyspaces, out) {
                    Ok(reply) => reply,
                    Err(refusal) => return shard.refuse(&requester, refusal, out),
                }
            }
            PinAction::Resume(token) => status(shard.resume(token)),
            PinAction::Renew(token) => status(shard.pins.renew(now, token)),
            PinAction::Release(token) => {
                shard.end_pin(token, PinEnd::Released, out);
                PinReply::Gone
            }
            PinAction::List(token, range) => {
                return self.list(shard, now, PageRequest::pinned(requester, token, *range), out);
            }
            PinAction::ReadPages { token, keyspace, keys } => {
                let target = LookupTarget::Pages { token, keyspace, keys };
                return self.lookups.on_request(shard, LookupRequest { requester, target }, out);
            }
        };
        requester.reply(ReplicaReply::Pin(reply), out);
    }

    pub(super) fn list_changes(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        request: ListChanges,
        out: &mut Outbox,
    ) {
        let ListChanges { list, bounds, checkpoint, is_full, pin } = request;
        if pin.is_some()
            && let Err(refusal) = pins::admit(shard, &requester)
        {
            return shard.refuse(&requester, refusal, out);
        }
        let tree = TreeId { partition: list.keys.partition, keyspace: list.keys.keyspace };
        let omits_through = if is_full { None } else { shard.continuous_after(tree, checkpoint.as_ref()) };
        if let Some(token) = pin
            && !is_full
            && omits_through.is_none()
        {
            if let Err(unreadable) = pins::admit_read(shard, token, tree) {
                return unreadable.answer(shard, &requester, out);
            }
            // The changes of a snapshot are read only from continuous replicas.
            let owner = shard.owner(tree);
            let listing = ChangeListing { entries: Vec::new(), next: None, owner, is_continuous: false };
            return requester.reply(ReplicaReply::Changes(Box::new(listing)), out);
        }
        let bounds = bounds.map(|bounds| KeyBounds { is_reverse: false, is_foreground: false, ..bounds });
        let changes = Some(ChangeFilter { tree, checkpoint, omits_through });
        let request = PageRequest { pin, changes, ..PageRequest::listing(requester, list, bounds) };
        let scans = if request.omits_unchanged() { &mut self.changes } else { &mut self.listings };
        scans.on_request(shard, now, request, out);
    }

    pub(super) fn look_up_changes(
        &mut self,
        shard: &mut Shard,
        requester: Requester,
        request: Box<LookUpChanges>,
        out: &mut Outbox,
    ) {
        if request.pin.is_some()
            && let Err(refusal) = pins::admit(shard, &requester)
        {
            return shard.refuse(&requester, refusal, out);
        }
        shard.follow_gc_generation(&requester.from.node, request.gc_generation, out);
        self.lookups.on_request(
            shard,
            LookupRequest { requester, target: LookupTarget::Changes(request) },
            out,
        );
    }
}
