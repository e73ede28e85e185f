//! The subcommands of `SENTINEL` with which a library finds its master, and further Sentinels.

use super::peers::{self, GatewayStatus};
use crate::redis::session::Session;
use crate::store::NodeHealth;
use anser_proto::gateway::{GatewayRequest, RedisAddress};
use anser_resp::{Frame, SentinelQuery};
use futures_util::StreamExt;

pub(crate) async fn answer(session: &Session, query: SentinelQuery) -> Frame {
    let own_name = session.store().config().sentinel.name.as_bytes();
    match query {
        SentinelQuery::Address(name) if name != own_name => Frame::NullArray,
        SentinelQuery::Master(name) | SentinelQuery::Replicas(name) | SentinelQuery::Sentinels(name)
            if name != own_name =>
        {
            Frame::error("ERR No such master with that name")
        }
        SentinelQuery::Address(_) => match refer(session).await {
            Some(RedisAddress { host, port }) => {
                Frame::Array(vec![Frame::bulk(host), Frame::bulk(port.to_string())])
            }
            None => Frame::NullArray,
        },
        SentinelQuery::Masters => Frame::Array(vec![master(session).await]),
        SentinelQuery::Master(_) => master(session).await,
        SentinelQuery::Replicas(_) => Frame::Array(Vec::new()),
        SentinelQuery::Sentinels(_) => sentinels(session).await,
    }
}

/// Chooses the client's master, and tells that gateway to expect it: this one while its node is ready, and
/// otherwise the first ready one of its data centre to answer.
async fn refer(session: &Session) -> Option<RedisAddress> {
    let store = session.store();
    if store.standing() == NodeHealth::Ready {
        session.service.sentinel.expect(session.visitor());
        return Some(store.config().sentinel.address.clone());
    }
    let mut answers = peers::describe(store, peers::local(store));
    while let Some((peer, description)) = answers.next().await {
        if let Some(GatewayStatus { address, is_ready: true }) = description {
            // The peer serves the client even if this request is lost.
            store.ask_peer(peer, GatewayRequest::Expect(session.visitor()), peers::TIMEOUT_MS).await;
            return Some(address);
        }
    }
    None
}

/// Without a ready gateway, this one is described as down.
async fn master(session: &Session) -> Frame {
    let config = &session.store().config().sentinel;
    let chosen = refer(session).await;
    let flags = if chosen.is_some() { "master" } else { "s_down,o_down,master" };
    let mut fields = server(config.name.clone(), chosen.as_ref().unwrap_or(&config.address), flags);
    fields.extend([
        field("role-reported", "master"),
        field("num-slaves", 0),
        field("num-other-sentinels", session.store().local_members().len()),
        field("quorum", 1),
    ]);
    Frame::Map(fields)
}

/// The other gateways of this data centre that answer.
async fn sentinels(session: &Session) -> Frame {
    let store = session.store();
    let mut answers: Vec<_> = peers::describe(store, peers::local(store)).collect().await;
    answers.sort_by_key(|(peer, _)| *peer);
    let sentinels = answers.into_iter().filter_map(|(peer, description)| {
        Some(Frame::Map(server(peer.to_string(), &description?.address, "sentinel")))
    });
    Frame::Array(sentinels.collect())
}

/// The fields that masters and Sentinels have in common.
fn server(name: String, address: &RedisAddress, flags: &str) -> Vec<(Frame, Frame)> {
    vec![field("name", name), field("ip", &address.host), field("port", address.port), field("flags", flags)]
}

/// Sentinel sends numbers as strings too.
fn field(name: &'static str, value: impl ToString) -> (Frame, Frame) {
    (Frame::bulk(name), Frame::bulk(value.to_string()))
}
