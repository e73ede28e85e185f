//! `PUBSUB NUMSUB` and `PUBSUB CHANNELS`: this gateway's part of the answer, and the sum over the cluster.
//!
//! A member that is down, behind a partial cut or late counts as having no subscribers. Not an error, since
//! applications count each other precisely in order to carry on without those that have failed.

use super::Audience;
use crate::cause::Cause;
use crate::store::Store;
use crate::time_slice::TimeSlice;
use anser_proto::gateway::{GatewayReply, GatewayRequest, names_bytes};
use anser_resp::{Frame, Pattern, TopicKind};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeSet;

/// The wait for the other members. It exceeds a round trip between continents.
const TIMEOUT_MS: u64 = 1000;
/// The size limit of the channel names in a request or a reply.
const NAMES_BYTES_MAX: usize = 16 << 20;

/// The number of this gateway's subscribers of each channel.
pub(crate) async fn count_locally(audience: &Audience, channels: &[Bytes]) -> Vec<u64> {
    let mut counts = Vec::with_capacity(channels.len());
    let mut slice = TimeSlice::start();
    for channel in channels {
        counts.push(audience.count(&audience.topic(TopicKind::Channel, channel)) as u64);
        slice.yield_if_spent().await;
    }
    counts
}

/// The matching names of the topics that have subscribers at this gateway.
pub(super) async fn local_names(
    audience: &Audience,
    kind: TopicKind,
    pattern: Option<&Pattern>,
) -> Vec<Bytes> {
    let mut names = Vec::new();
    let mut slice = TimeSlice::start();
    for topic in audience.topics(kind) {
        if pattern.is_none_or(|pattern| pattern.matches(&topic.name)) && audience.count(&topic) > 0 {
            names.push(topic.name);
        }
        slice.yield_if_spent().await;
    }
    names
}

/// The matching channels that have subscribers at this gateway.
pub(crate) async fn list_locally(audience: &Audience, pattern: Option<&Bytes>) -> GatewayReply {
    // The gateway that parsed the command has refused an invalid pattern.
    let pattern = pattern.and_then(|text| Pattern::new(text).ok());
    let matching = local_names(audience, TopicKind::Channel, pattern.as_ref()).await;
    if names_bytes(&matching) > NAMES_BYTES_MAX {
        return GatewayReply::TooManyChannels;
    }
    GatewayReply::Channels(matching)
}

/// `PUBSUB NUMSUB`.
pub(super) async fn count(store: &Store, audience: &Audience, channels: Vec<Bytes>) -> Frame {
    if names_bytes(&channels) > NAMES_BYTES_MAX {
        return too_many_channels();
    }
    let mut totals = count_locally(audience, &channels).await;
    let keyspace = audience.keyspace;
    let mut replies =
        ask_all(store, &GatewayRequest::CountSubscribers { keyspace, channels: channels.clone() });
    while let Some(reply) = replies.next().await {
        if let Some(GatewayReply::Subscribers(counts)) = reply {
            totals.iter_mut().zip(counts).for_each(|(total, count)| *total = total.saturating_add(count));
        }
    }
    let pair = |(channel, total)| [Frame::Bulk(channel), Frame::count(total)];
    Frame::Array(channels.into_iter().zip(totals).flat_map(pair).collect())
}

/// `PUBSUB CHANNELS`.
pub(super) async fn list(store: &Store, audience: &Audience, pattern: Option<Bytes>) -> Frame {
    let own = list_locally(audience, pattern.as_ref()).await;
    let others = ask_all(store, &GatewayRequest::ListChannels { keyspace: audience.keyspace, pattern });
    let mut replies = futures_util::stream::iter([Some(own)]).chain(others);
    let mut all = BTreeSet::new();
    let mut bytes = 0;
    while let Some(reply) = replies.next().await {
        match reply {
            Some(GatewayReply::Channels(mut channels)) => {
                channels.retain(|channel| !all.contains(channel));
                bytes += names_bytes(&channels);
                all.extend(channels);
            }
            Some(GatewayReply::TooManyChannels) => return too_many_channels(),
            _ => {}
        }
        if bytes > NAMES_BYTES_MAX {
            return too_many_channels();
        }
    }
    Frame::Array(all.into_iter().map(Frame::Bulk).collect())
}

/// The limit on the members of a cluster with pub/sub bounds the requests.
fn ask_all<'a>(
    store: &'a Store,
    request: &GatewayRequest,
) -> FuturesUnordered<impl Future<Output = Option<GatewayReply>> + use<'a>> {
    store.peers().into_iter().map(|peer| store.ask_peer(peer, request.clone(), TIMEOUT_MS)).collect()
}

fn too_many_channels() -> Frame {
    Cause::Limit.frame(format!("the channels' names exceed {NAMES_BYTES_MAX} bytes; ask for fewer channels"))
}
