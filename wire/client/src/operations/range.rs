//! Sends the page of a range, and the wait of a watch.

use super::delivery::{Delivery, Subject};
use crate::error::{Error, ErrorKind, Result};
use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::NodeId;
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::range::InvalidPage;
use anser_proto::drivers::retry::Attempt;
use anser_proto::drivers::watch::ReadBy;
use anser_proto::queries::range::{RangeReply, RangeRequest};
use anser_proto::queries::watch::{Following, WaitRequest};
use std::sync::Arc;
use std::time::Duration;

impl ClientCore {
    /// Reads one page of a range.
    pub async fn range_page(&self, request: &RangeRequest, timeout: Duration) -> Result<RangeReply> {
        self.range_page_at(None, request, timeout).await
    }

    /// Reads one page of a watched range, preferably at the node that follows its journals.
    pub async fn watched_page(
        &self,
        node: Option<NodeId>,
        request: &RangeRequest,
        timeout: Duration,
    ) -> Result<(RangeReply, ReadBy)> {
        let Some(node) = node else {
            return Ok((self.range_page(request, timeout).await?, ReadBy::Preferred));
        };
        let peer = self.view().peer(&node).cloned();
        if let Some(peer) = peer
            && let Ok(page) = self.range_page_at(Some(&peer), request, timeout / 2).await
        {
            return Ok((page, ReadBy::Preferred));
        }
        Ok((self.range_page(request, timeout).await?, ReadBy::Other))
    }

    async fn range_page_at(
        &self,
        node: Option<&Arc<Peer>>,
        request: &RangeRequest,
        timeout: Duration,
    ) -> Result<RangeReply> {
        let keyspace = &request.keyspace;
        let group = request.keys.group().as_key();
        let level = request.options.level;
        let subject = Subject::Range { keyspace, group, level, is_foreground: request.is_foreground, node };
        let attempt = |_, _, _| ClientRequest::ScanRange(Box::new(request.clone()));
        let outcome = self.execute(Delivery { subject, bytes: 0, timeout }, attempt).await;
        let page =
            outcome.map_err(|last| self.explain_site(subject, Error::of_read(last, keyspace)))?.into_page();
        let page = page.ok_or_else(|| Error::new(ErrorKind::Internal, InvalidPage))?;
        self.rotation.carried(page.payload_bytes());
        Ok(page)
    }

    /// Sends a wait, and returns its outcome if it succeeds. A parked wait counts neither as a request in
    /// flight, nor in the node's latency.
    pub async fn wait(
        &self,
        request: WaitRequest,
        following: Option<Following>,
        timeout: Duration,
    ) -> Option<Outcome> {
        let subject = Subject::Ticket(&request.keyspace, request.selection.routing_key(), request.level);
        let Some(ticket) = request.ticket else {
            let attempt = |_, _, _| ClientRequest::wait(request.clone(), following.clone());
            // Boxed, so that it does not enlarge the future of every idle watch.
            return Box::pin(self.execute(Delivery { subject, bytes: 0, timeout }, attempt)).await.ok();
        };
        let peer = self.view().peer(&ticket.node)?.clone();
        let wait = ClientRequest::wait(request.clone(), following);
        let reply = self.send(&peer, Role::Coordinator, wait, timeout).await;
        let Attempt::Done(outcome) = reply else {
            self.wake_monitor.notify_one();
            return None;
        };
        // A ticket is renewed only in the serving site, so that a watch follows a failover and a return.
        self.is_in_serving_site(subject, &ticket.node).then_some(outcome)
    }
}
