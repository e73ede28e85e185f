//! A user's program against the API that release 0.2.0 added to the SDK. **Never edit it**: if it no longer
//! compiles or runs, the SDK has broken compatibility.
//!
//! It names only items that `anser_client` exports, destructures every exhaustive struct and matches every
//! exhaustive enum.

// Later deprecations and lints are no reason to edit it.
#![allow(warnings, clippy::all)]

use anser_client::keyspaces::{
    Blind, ChangeError, Compression, Conflicts, DcName, Durability, Keyspace, Properties, QuorumKind,
    Replicas,
};
use anser_client::ring::{MemberChange, NodeName, Ring, RingMember, Weight};
use anser_client::{
    BadHostPort, Client, ConnectError, Differences, HostError, HostPort, HostProfile, KeyspaceName, Level,
    Losses, PlannedMember, Profile, Repair, RepairError, RingError, Unresolved,
};
use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Runs against a three-node cluster of `anser dev`, whose certificates are in `certs`.
pub async fn run(addresses: Vec<SocketAddr>, certs: PathBuf) {
    let profile = |name: &str| {
        let (cert, key) = (certs.join(format!("{name}.pem")), certs.join(format!("{name}.key")));
        HostProfile::from(Profile { addresses: addresses.clone(), ca: certs.join("ca.pem"), cert, key })
    };
    traits();
    errors();
    hosts(profile("client")).await;
    let client = Client::connect_to_hosts(profile("client")).await.unwrap();
    assert_eq!(client.drop_keyspace(&KeyspaceName::default()).await, Err(RingError::NotAllowed));
    let operator = Client::connect_to_hosts(profile("operator")).await.unwrap();
    keyspaces(&operator).await;
    health(&operator).await;
    members(&operator).await;
    client.close().await;
    operator.close().await;
}

async fn hosts(HostProfile { hosts, ca, cert, key }: HostProfile) {
    let address = hosts[0].address().unwrap();
    assert_eq!(HostPort::from(address).resolve(Duration::from_secs(1)).await.unwrap(), [address]);
    let _: BadHostPort = "no port".parse::<HostPort>().unwrap_err();
    let place: HostPort = "localhost:7400".parse().unwrap();
    assert!(Unresolved { place, why: "a reason".to_owned() }.to_string().contains("localhost"));
    let connected = Client::connect_to_hosts(HostProfile { hosts: Vec::new(), ca, cert, key }).await;
    let Err(HostError { error: ConnectError::NoAddress, unresolved }) = connected else {
        panic!("no address")
    };
    assert!(unresolved.is_empty());
}

async fn keyspaces(operator: &Client) {
    let created = KeyspaceName::new("sdk").unwrap();
    let properties = Properties {
        replicas: Some(Replicas::Table(vec![(DcName::new("dc1").unwrap(), 2)])),
        read: Some(Level::Count(1)),
        write: Some(Level::All),
        quorum: Some(QuorumKind::Strict),
        conflicts: Some(Conflicts::Siblings),
        durability: Some(Durability::Fsync),
        blind: Some(Blind::Reject),
        ttl_ms: Some(60_000),
        compression: Some(Compression::Off),
    };
    operator.create_keyspace(&created, properties.clone()).await.unwrap();
    let again = operator.create_keyspace(&created, properties).await;
    assert_eq!(again, Err(RingError::Refused(ChangeError::KeyspaceExists(created.clone()))));
    operator
        .alter_keyspace(&created, Properties { read: Some(Level::Quorum), ..Properties::default() })
        .await
        .unwrap();

    let listed = operator.keyspaces().await.unwrap().into_iter().find(|keyspace| keyspace.name == created);
    let Keyspace {
        id,
        name,
        replicas,
        read,
        write,
        quorum,
        conflicts,
        durability,
        blind,
        ttl_ms,
        since,
        compression,
    } = listed.unwrap();
    assert_eq!((write, ttl_ms, blind), (Level::All, Some(60_000), Blind::Reject));
    let (Replicas::PerDc(_) | Replicas::Table(_)) = replicas;
    let (QuorumKind::Sloppy | QuorumKind::Strict) = quorum;
    let (Conflicts::Siblings | Conflicts::LastWriteWins) = conflicts;
    let (Durability::Fsync | Durability::Interval) = durability;
    let (Blind::Supersede | Blind::Sibling | Blind::Reject) = blind;
    let (Compression::Lz4 | Compression::Off) = compression;
    operator.drop_keyspace(&name).await.unwrap();
}

async fn health(operator: &Client) {
    let Differences { old, clocks_ahead_ms, clocks_agreed: _, .. } =
        operator.differences().await.unwrap().unwrap();
    assert!(old.is_empty() && clocks_ahead_ms.is_empty());

    let Repair { left, away, full, compared, repaired, bytes, .. } =
        operator.repair(None, |_: &Repair| {}).await.unwrap();
    let _: [u64; 3] = [compared, repaired, bytes];
    assert!(left == 0 && away.is_empty() && full.is_empty());
    let missing = KeyspaceName::new("missing").unwrap();
    assert_eq!(operator.repair(Some(&missing), |_| {}).await, Err(RepairError::UnknownKeyspace));

    let losses = operator.losses().await.unwrap();
    let Losses { waiting, gone, away, given_up, old, votes_lost, .. } = &losses;
    assert!(waiting.is_empty() && gone.is_empty() && !votes_lost);
    assert!([away, given_up, old].iter().all(|nodes| nodes.is_empty()));
    assert!(operator.losses_without(&BTreeSet::new()).await.unwrap().is_empty());
    operator.accept_losses(&losses).await.unwrap();
}

async fn members(operator: &Client) {
    let ring: Ring = operator.ring().await.unwrap();
    assert!(ring.is_settled() && ring.moving() == 0 && ring.step() >= ring.since().0);
    assert_eq!((ring.partitions(), ring.rows().len(), ring.rows()[0].len()), (256, 256, 3));
    for RingMember { name, weight, copies, is_drained, is_leaving, is_away, .. } in ring.members() {
        assert!(name.as_str().starts_with('n') && weight == 100 && copies >= 256);
        assert!(!is_drained && !is_leaving && !is_away);
    }
    let (node, stored) = (NodeName::new("n3").unwrap(), operator.stored().await.unwrap());
    let plan = |change, fewer_replicas| ring.plan(vec![(node.clone(), change)], fewer_replicas, &stored);
    for change in [MemberChange::Drain, MemberChange::Remove, MemberChange::RemoveDead] {
        assert!(matches!(
            plan(change, false),
            Err(ChangeError::FewerReplicas { dc: _, left: 2, replicas: 3 })
        ));
    }
    assert!(plan(MemberChange::Keep, false).is_ok());
    let PlannedMember { takes, gives, bytes, .. } = plan(MemberChange::Drain, true).unwrap()[&node];
    assert_eq!((takes, gives, bytes), (0, 256, 0));
    let change = MemberChange::Weight(Weight::new(200).unwrap());
    assert!(!matches!(change, MemberChange::Join { member: _, dc: _, zone: _, weight: _ }));
    operator.change_members(&ring, vec![(node, change)], false).await.unwrap();
}

fn errors() {
    let (dc, node) = (DcName::new("dc1").unwrap(), NodeName::new("n1").unwrap());
    let refusals = [
        ChangeError::UnknownKeyspace(KeyspaceName::default()),
        ChangeError::TooManyKeyspaces,
        ChangeError::UnknownDc(dc.clone()),
        ChangeError::TooFewNodes { dc, there: 1, asked: 2 },
        ChangeError::NoReplicas,
        ChangeError::UnmeetableLevel { asked: Level::Count(4), there: 3 },
        ChangeError::StrictFromMemory,
        ChangeError::BlindByAge,
        ChangeError::ReplicasStay,
        ChangeError::ConflictsStay,
        ChangeError::DefaultStays,
        ChangeError::SomeAway,
        ChangeError::NoMember,
        ChangeError::UnknownNode(node.clone()),
        ChangeError::NodeExists(node.clone()),
        ChangeError::WasRemoved(node),
        ChangeError::Outdated,
        ChangeError::NobodyLeft,
        ChangeError::Other("a reason".to_owned()),
    ];
    let failures = [
        RingError::OldMembers(Vec::new()),
        RingError::Unavailable { alive: 1, voters: 3 },
        RingError::Unreachable,
        RingError::Unknown,
    ];
    for error in refusals.into_iter().map(RingError::Refused).chain(failures) {
        assert!(!error.to_string().is_empty());
    }
    assert!(!RepairError::OldMembers.to_string().is_empty());
}

fn traits() {
    fn value<T: Clone + Debug + PartialEq + Eq + Send + Sync + 'static>() {}
    fn error<T: Clone + Error + Send + Sync + 'static>() {}
    (value::<HostProfile>(), value::<HostPort>(), value::<Keyspace>(), value::<Properties>());
    (value::<MemberChange>(), value::<RingMember>(), value::<PlannedMember>());
    (value::<Differences>(), value::<Repair>(), value::<Losses>());
    (error::<RingError>(), error::<ChangeError>(), error::<RepairError>());
    (error::<HostError>(), error::<BadHostPort>(), error::<Unresolved>());
}
