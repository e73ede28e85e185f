//! Samples of the messages about events, maintenance, the retention of feeds, and keyspace options.

use crate::Body;
use crate::access::Sender;
use crate::admin::{AdminReply, AdminRequest, AttributedInit};
use crate::client::{ClientReply, ClientRequest, Outcome};
use anser_model::ring::{Change, ChangeId, KeyspaceOption, SetOrder};
use anser_model::{Hlc, KeyspaceId, KeyspaceName};

pub(super) fn samples() -> Vec<Body> {
    // Only the model constructs events and windows.
    let event = postcard::from_bytes(b"\x02\x07\x01\x00\x03ann\x01\x0brevoked web").unwrap();
    let window = postcard::from_bytes(b"\x02\x05\x0c").unwrap();
    let change = Change::Maintenance { duration_ms: 300 };
    let option = KeyspaceOption::SetOrder(SetOrder::Timestamp);
    vec![
        Body::Admin(AdminRequest::DescribeEvents),
        Body::AdminReply(AdminReply::Events(vec![event])),
        Body::Admin(Sender::Operator("ann").attribute(ChangeId(300), change.clone())),
        Body::Admin(AdminRequest::ChangeRing { id: ChangeId(300), change }),
        Body::Admin(AdminRequest::AttributedInit(Box::new(AttributedInit {
            record: bytes::Bytes::from_static(b"ring"),
            addresses: Vec::new(),
            ignores_quarantine: true,
            requester: Sender::Operator("ann").requester(),
        }))),
        Body::Client(ClientRequest::DescribeMaintenance),
        Body::ClientReply(ClientReply {
            clock: Hlc::from_ms(12),
            outcome: Outcome::Maintenance(Some(window)),
        }),
        Body::Admin(AdminRequest::ChangeRing {
            id: ChangeId(300),
            change: Change::Feed { name: KeyspaceName::default(), retention_ms: 1000 },
        }),
        Body::Client(ClientRequest::DescribeFeeds),
        Body::ClientReply(ClientReply {
            clock: Hlc::from_ms(12),
            outcome: Outcome::FeedRetentions(vec![(KeyspaceId(2), 1000)]),
        }),
        Body::Admin(AdminRequest::ChangeRing {
            id: ChangeId(300),
            change: Change::Options { name: KeyspaceName::default(), options: vec![option] },
        }),
        Body::Client(ClientRequest::DescribeOptions),
        Body::ClientReply(ClientReply {
            clock: Hlc::from_ms(12),
            outcome: Outcome::Options(vec![(KeyspaceId(2), [option].into_iter().collect())]),
        }),
    ]
}
