//! `PUBLISH`, in a pipeline, a transaction or a script.
//!
//! Invariant: a message is published at most once, and only after the writes that precede or accompany it.

use super::Audience;
use crate::redis::session::{Session, unexpected_reply};
use crate::store::StoreError;
use crate::time_slice::TimeSlice;
use anser_proto::pubsub::{ChannelMessage, ChannelReply, ChannelRequest};
use anser_resp::{Frame, Publication};
use std::cell::RefCell;
use std::rc::Rc;
use tokio::time::Instant;

/// A request to the coordinator ends with the message that exceeds this size.
const REQUEST_BYTES: usize = 256 << 10;

/// The messages of one command. Each run of a script replaces those of the run before it.
pub(crate) type HeldMessages = Rc<RefCell<Vec<Publication>>>;

/// The messages of a transaction or a script, in order, until its writes have succeeded.
#[derive(Default)]
pub(crate) struct Outgoing(Vec<HeldMessages>);

impl Outgoing {
    /// Adds a message, and returns the reply of its command.
    pub fn add(&mut self, session: &Session, publication: Publication) -> Frame {
        let reply = match Audience::of(session) {
            Ok(audience) => audience.receivers(&publication.channel),
            Err(error) => return error.frame(),
        };
        self.0.push(Rc::new(RefCell::new(vec![publication])));
        reply
    }

    /// Adds the messages that a script will have after its last run.
    pub fn add_script(&mut self, held: &HeldMessages) {
        self.0.push(Rc::clone(held));
    }

    /// Publishes the messages. A failure is *unknown*, since a retry would repeat the writes.
    ///
    /// It is only reported to the operator after a write in a linearizable keyspace. The error would replace
    /// a reply that may hold a popped element, whereas messages may be lost in any case.
    pub async fn publish(self, session: &Session, may_have_written: bool) -> Result<(), StoreError> {
        let publications: Vec<Publication> = self.0.iter().flat_map(|held| held.take()).collect();
        if publications.is_empty() {
            return Ok(());
        }
        match Box::pin(publish(session, publications)).await {
            Ok(()) => Ok(()),
            Err(error) if may_have_written && session.is_linearizable() => {
                tracing::warn!(%error, "the messages of a script or transaction may not have been published");
                Ok(())
            }
            Err(_) => Err(StoreError::Unknown(
                "its writes succeeded, but its messages may not have been published".to_owned(),
            )),
        }
    }
}

/// Runs consecutive `PUBLISH` commands, and returns their replies.
pub(crate) async fn publish_pipelined(
    session: &Session,
    publications: Vec<Publication>,
    start_by: Instant,
) -> Result<Vec<Frame>, StoreError> {
    let started = Instant::now();
    if started >= start_by {
        return Err(StoreError::WaitedTooLong);
    }
    let audience = Audience::of(session)?;
    let mut replies = Vec::with_capacity(publications.len());
    let mut slice = TimeSlice::start();
    for publication in &publications {
        replies.push(audience.receivers(&publication.channel));
        slice.yield_if_spent().await;
    }
    publish(session, publications).await?;
    session.waits.record_success(started, 0);
    Ok(replies)
}

/// Queues the messages for the other members, and waits until this node's subscribers have them.
async fn publish(session: &Session, publications: Vec<Publication>) -> Result<(), StoreError> {
    let keyspace = Audience::of(session)?.keyspace;
    let messages = publications.into_iter().map(|Publication { channel, payload }| ChannelMessage {
        keyspace,
        channel,
        payload,
    });
    let mut messages = messages.peekable();
    let mut has_published = false;
    session.record_publication();
    if session.client.is_subscribed() {
        session.client.subscriber().hold_until_released();
    }
    while messages.peek().is_some() {
        match session.store().call_channels(next_request(&mut messages)).await {
            Ok(ChannelReply::Published(Some(end))) => session.service.pubsub.await_delivery(end).await,
            Ok(ChannelReply::Published(None)) => {}
            Ok(_) => return Err(unexpected_reply()),
            Err(_) if has_published => {
                return Err(StoreError::Unknown("only some messages were published".to_owned()));
            }
            Err(error) => return Err(error),
        }
        has_published = true;
    }
    Ok(())
}

fn next_request(messages: &mut impl Iterator<Item = ChannelMessage>) -> ChannelRequest {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < REQUEST_BYTES
        && let Some(message) = messages.next()
    {
        bytes += message.bytes();
        batch.push(message);
    }
    ChannelRequest::Publish(batch)
}
