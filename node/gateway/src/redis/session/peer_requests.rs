//! Answers the requests of other members' gateways.

use super::RedisService;
use super::pubsub::{Audience, census};
use crate::store::NodeHealth;
use anser_proto::gateway::{GatewayReply, GatewayRequest};
use anser_proto::{Body, Refusal};
use std::rc::Rc;

/// Answers for all threads on the first one, until the task is aborted.
pub(crate) async fn serve(service: Rc<RedisService>) {
    let mut requests = service.store.open_peer_requests();
    while let Some(envelope) = requests.recv().await {
        let Body::Gateway(request) = &envelope.body else { continue };
        if let Some(reply) = answer(&service, request).await {
            service.store.answer_peer(&envelope, reply);
        }
    }
}

/// `None` if the request has no reply.
async fn answer(service: &RedisService, request: &GatewayRequest) -> Option<Body> {
    let reply = match request {
        GatewayRequest::Describe => describe(service),
        GatewayRequest::DescribeSentinel => describe_sentinel(service),
        GatewayRequest::Expect(visitor) => {
            service.sentinel.expect(visitor.clone());
            describe(service)
        }
        GatewayRequest::CountSubscribers { keyspace, channels } => {
            let counts = census::count_locally(&Audience::new(service, *keyspace), channels).await;
            Some(GatewayReply::Subscribers(counts))
        }
        GatewayRequest::ListChannels { keyspace, pattern } => {
            Some(census::list_locally(&Audience::new(service, *keyspace), pattern.as_ref()).await)
        }
        GatewayRequest::FindWorkerId(id) => {
            Some(GatewayReply::WorkerIdFound(service.knows_worker_id(u128::from_be_bytes(*id))))
        }
        GatewayRequest::AnnounceWorkers(workers) => {
            service.record_announced_workers(workers);
            return None;
        }
    };
    Some(reply.map_or(Body::Refused(Refusal::NotServing), Body::GatewayReply))
}

/// `None` if the gateway has no Sentinel port that the clients of other gateways can use.
fn describe_sentinel(service: &RedisService) -> Option<GatewayReply> {
    let address = service.store.config().sentinel.port.as_ref()?.shared.clone()?;
    Some(GatewayReply::Described { address, is_ready: service.store.standing() == NodeHealth::Ready })
}

/// `None` if the clients of other gateways cannot use this one's address.
fn describe(service: &RedisService) -> Option<GatewayReply> {
    let config = &service.store.config().sentinel;
    let is_ready = service.store.standing() == NodeHealth::Ready;
    config.is_shared.then(|| GatewayReply::Described { address: config.address.clone(), is_ready })
}
