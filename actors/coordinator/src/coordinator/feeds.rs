//! Admits and begins the polls and pages of change feeds. Both share the limit of a scan's pages.

use super::Coordinator;
use crate::feed::outcome;
use crate::feed::page::ChangePage;
use crate::feed::poll::ShardPoll;
use crate::queries::validate::identify;
use crate::quorum::operation::{Cx, Input, OpMachine};
use crate::quorum::requester::Requester;
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use anser_machine::{Now, Op, Outbox};
use anser_proto::client::{Failure, Outcome};
use anser_proto::feed::read::{FeedAction, FeedReply, FeedRequest};

impl Coordinator {
    pub(super) fn feed(&mut self, requester: Requester, request: &FeedRequest, now: Now, out: &mut Outbox) {
        let mut requester = Requester { kind: Op::Scan, ..requester };
        if let Err(failure) = self.start_feed(&mut requester, request, now, out) {
            self.answer(requester, Outcome::Failed(failure), now, out);
        }
    }

    fn start_feed(
        &mut self,
        requester: &mut Requester,
        request: &FeedRequest,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), Failure> {
        let deadline = self.admit(requester, now)?;
        let ring = self.view.ring.as_ref().ok_or(Failure::NotReady)?;
        let keyspace_info = identify(ring, &request.keyspace, request.keyspace_id)?;
        requester.keyspace = Some(keyspace_info.id);
        // A record has a feed only if every member can decode the requests to its replicas.
        if ring.record().feed_retention_ms(keyspace_info.id).is_none() {
            self.answer(*requester, outcome(FeedReply::NoFeed), now, out);
            return Ok(());
        }
        let op = self.admit_background_page()?;
        let header =
            RequestHeader { op, attempt: Attempt::default(), epoch: self.view.ring_version(), deadline };
        let mut cx = Cx { view: &mut self.view, now, out };
        let mut work: Box<dyn OpMachine> = match &request.action {
            FeedAction::Poll { is_local } => Box::new(ShardPoll::new(header, request, *is_local, &cx)?),
            FeedAction::Page(page) => Box::new(ChangePage::new(header, keyspace_info, request, page, &cx)?),
        };
        let progress = work.on(Input::Timeout, &mut cx);
        self.add(op, *requester, work, progress, now, out);
        Ok(())
    }
}
