//! The subcommands of `SENTINEL` with which a library finds its master, and further Sentinels.

use super::peers;
use crate::redis::session::{PortKind, Session};
use crate::store::NodeHealth;
use anser_proto::gateway::{GatewayRequest, RedisAddress};
use anser_resp::{Frame, Protocol, SentinelQuery};
use futures_util::StreamExt;
use std::sync::atomic::Ordering::SeqCst;

/// The code of the error with which a Sentinel says that it cannot name a master.
pub(super) const NO_MASTER_CODE: &str = "IDONTKNOW";
/// Fields of a Sentinel that have no meaning here. rustis learns no Sentinel without them.
const UNMEASURED_FIELDS: [&str; 8] = [
    "link-pending-commands",
    "link-refcount",
    "last-ping-sent",
    "last-ok-ping-reply",
    "last-ping-reply",
    "down-after-milliseconds",
    "last-hello-message",
    "voted-leader-epoch",
];

pub(crate) async fn answer(session: &Session, query: SentinelQuery) -> Frame {
    let own_name = session.store().config().sentinel.name.as_bytes();
    let is_first_question = !session.has_asked_sentinel.replace(true);
    match query {
        SentinelQuery::Address { name, .. } if name != own_name => Frame::NullArray,
        SentinelQuery::Master(name) | SentinelQuery::Replicas(name) | SentinelQuery::Sentinels(name)
            if name != own_name =>
        {
            Frame::error("ERR No such master with that name")
        }
        SentinelQuery::Address { is_lower_case, .. } => match refer(session).await {
            Some(RedisAddress { host, port }) => {
                Frame::Array(vec![Frame::bulk(host), Frame::bulk(port.to_string())])
            }
            // Perl's clients ask their next Sentinel only after a null reply. They connect anew each time.
            None if is_first_question && is_lower_case && has_no_handshake(session) => Frame::NullArray,
            None => no_master(),
        },
        SentinelQuery::Masters => {
            master(session).await.map_or_else(no_master, |master| Frame::Array(vec![master]))
        }
        SentinelQuery::Master(_) => master(session).await.unwrap_or_else(no_master),
        SentinelQuery::Replicas(_) => Frame::Array(Vec::new()),
        SentinelQuery::Sentinels(_) => sentinels(session).await,
        SentinelQuery::OwnId => Frame::bulk(session.store().own_id().to_string()),
    }
}

/// Chooses the client's master, and tells that gateway to expect it: a ready peer that the port prefers,
/// otherwise this gateway while its node is ready, or while a worker on the client's host holds one of its
/// jobs.
async fn refer(session: &Session) -> Option<RedisAddress> {
    let store = session.store();
    let visitor = session.visitor();
    let is_ready = store.standing() == NodeHealth::Ready;
    // A gateway whose address is not shared serves the clients of its own machine.
    let chosen = if session.port == PortKind::Sentinel && store.config().sentinel.is_shared {
        let preferred = peers::ranked(peers::local(store), is_ready.then(|| store.own_id()), visitor.host);
        peers::first_ready(peers::describe_in_order(store, preferred)).await
    } else if is_ready {
        None
    } else {
        peers::first_ready(peers::describe(store, peers::local(store))).await
    };
    if let Some((peer, address)) = chosen {
        // The peer serves the client even if this request is lost.
        store.ask_peer(peer, GatewayRequest::Expect(visitor), peers::TIMEOUT_MS).await;
        return Some(address);
    }
    let sentinel = &session.service.sentinel;
    if is_ready {
        sentinel.expect(visitor);
    } else if !sentinel.has_failed_for_long.load(SeqCst) && session.does_host_hold_job() {
        // Without a master for a new connection, Celery would drop that job, and RQ would fail it.
        sentinel.add_referral(visitor);
    } else {
        return None;
    }
    Some(store.config().sentinel.address.clone())
}

/// Whether a client of the Redis port has neither named its library nor chosen RESP3.
fn has_no_handshake(session: &Session) -> bool {
    session.port == PortKind::Redis
        && session.protocol() == Protocol::Resp2
        && session.client.details().library_name.is_empty()
}

fn no_master() -> Frame {
    Frame::error(format!("{NO_MASTER_CODE} this node reaches no ready gateway; ask another Sentinel"))
}

/// `None` without a ready gateway.
async fn master(session: &Session) -> Option<Frame> {
    let address = refer(session).await?;
    let mut fields = server(session.store().config().sentinel.name.clone(), &address, "master");
    fields.extend([
        field("role-reported", "master"),
        field("num-slaves", 0),
        field("num-other-sentinels", session.store().local_members().len()),
        field("quorum", 1),
        field("config-epoch", 0),
    ]);
    Some(Frame::Map(fields))
}

/// The other gateways of this data centre that answer, each with the same kind of port as the connection.
async fn sentinels(session: &Session) -> Frame {
    let store = session.store();
    let request = match session.port {
        PortKind::Redis => GatewayRequest::Describe,
        PortKind::Sentinel => GatewayRequest::DescribeSentinel,
    };
    let mut answers: Vec<_> = peers::ask(store, peers::local(store), request).collect().await;
    answers.sort_by_key(|(peer, _)| *peer);
    let sentinels = answers.into_iter().filter_map(|(peer, description)| {
        let address = description?.address;
        // Perl's clients and older versions of go-redis connect to the name.
        let RedisAddress { host, port } = &address;
        let name = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let mut fields = server(name, &address, "sentinel");
        fields.extend([field("runid", peer), field("voted-leader", "?")]);
        fields.extend(UNMEASURED_FIELDS.map(|name| field(name, 0)));
        Some(Frame::Map(fields))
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
