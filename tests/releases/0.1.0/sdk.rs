//! A user's program against the SDK of release 0.1.0. **Never edit it**: where it does not compile or run any
//! more, the SDK has broken what it promised.
//!
//! It names only what `anser_client` gives its users. It builds every public struct by its fields, matches
//! every public enum whole, and calls every public function.

// What is deprecated, or what lints say of it later, is no reason to edit it.
#![allow(warnings, clippy::all)]

use anser_client::{
    Certainty, Client, ClusterError, ClusterReply, ConnectError, ContextArg, Counts, Found, GetError,
    GetOptions, GetReceipt, Key, KeyspaceName, Level, MemberView, Profile, PutError, PutOptions, PutReceipt,
    ShownVersion, TIMEOUT_DEFAULT, TIMEOUT_MAX, Tried, Written,
};
use std::collections::{BTreeSet, HashSet};
use std::error::Error;
use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Runs all of it against a cluster of three nodes, in a folder of `anser dev` with certificates.
pub async fn run(addresses: Vec<SocketAddr>, certs: PathBuf) {
    names();
    errors();
    traits();
    assert_eq!((TIMEOUT_DEFAULT, TIMEOUT_MAX), (Duration::from_secs(2), Duration::from_secs(300)));
    refused(&addresses, &certs).await;
    let (ca, cert, key) = (certs.join("ca.pem"), certs.join("client.pem"), certs.join("client.key"));
    let client: Client = Client::connect(Profile { addresses, ca, cert, key }).await.unwrap();
    write_and_read(&client).await;
    conflict(&client).await;
    levels(&client).await;
    wrong_requests(&client).await;
    cluster(&client).await;
    let clone = client.clone();
    let elsewhere = tokio::spawn(async move { get(&clone, "elsewhere").await.versions.len() });
    assert_eq!(elsewhere.await.unwrap(), 0);
    let Counts { attempts, refused } = client.counts();
    assert!(attempts > refused && Counts { attempts, refused } != Counts::default());
    client.close().await;
}

fn keyspace() -> KeyspaceName {
    KeyspaceName::new("default").unwrap()
}

fn put_options() -> PutOptions {
    let timeout = Duration::from_secs(30);
    PutOptions { context: ContextArg::Blind, level: Some(Level::All), ttl: None, timeout }
}

async fn get(client: &Client, key: &str) -> Found {
    let options = GetOptions { level: Some(Level::All), timeout: Duration::from_secs(30) };
    client.get(&keyspace(), &Key::new(key.to_owned()).unwrap(), options).await.unwrap()
}

fn names() {
    let key = Key::new("a key").unwrap();
    assert_eq!((&key.as_bytes()[..], key.to_string()), (&b"a key"[..], "a key".to_owned()));
    assert!(
        Key::is_length(1)
            && Key::is_length(16 * 1024)
            && !Key::is_length(0)
            && !Key::is_length(16 * 1024 + 1)
    );
    assert_eq!(Key::try_from(key.as_bytes().clone()).unwrap(), key);
    assert_eq!(Key::new(vec![0xff, 0]).unwrap().as_bytes().len(), 2);
    let refused: Box<dyn Error> = Key::new("").unwrap_err().into();
    assert!(!refused.to_string().is_empty());
    let name = KeyspaceName::new("default").unwrap();
    assert_eq!(
        (name.as_str(), &name, name.to_string()),
        ("default", &KeyspaceName::default(), "default".to_owned())
    );
    assert_eq!(KeyspaceName::try_from(String::from(name.clone())).unwrap(), name);
    let refused: Box<dyn Error> = KeyspaceName::new("No such").unwrap_err().into();
    assert!(!refused.to_string().is_empty());
}

async fn refused(addresses: &[SocketAddr], certs: &PathBuf) {
    let nowhere = certs.join("nowhere.pem");
    let profile = |addresses: &[SocketAddr]| Profile {
        addresses: addresses.to_vec(),
        ca: certs.join("ca.pem"),
        cert: nowhere.clone(),
        key: nowhere.clone(),
    };
    for (addresses, expected) in [(&[][..], "no address"), (addresses, "credentials")] {
        let seen = match Client::connect(profile(addresses)).await {
            Ok(_) => "connected",
            Err(ConnectError::NoAddress) => "no address",
            Err(ConnectError::Credentials(_)) => "credentials",
            Err(ConnectError::NotAllowed { why: _, tried: _ }) => "not allowed",
            Err(ConnectError::Unreachable { tried: _ }) => "unreachable",
        };
        assert_eq!(seen, expected);
    }
}

async fn write_and_read(client: &Client) {
    let key = Key::new("sdk").unwrap();
    let options = PutOptions { ttl: Some(Duration::from_secs(3600)), ..put_options() };
    let written = client.put(&keyspace(), &key, "text", options).await.unwrap();
    let Written { context, receipt } = written.clone();
    let PutReceipt { replicas, durable, fallbacks, step, level } = receipt;
    assert_eq!((replicas, durable, fallbacks, level), (3, 3, 0, Level::All));
    assert!(step.0 > 0);
    assert_eq!(
        Written { context, receipt: PutReceipt { replicas, durable, fallbacks, step, level } },
        written
    );

    let found = get(client, "sdk").await;
    assert_eq!(found.value().unwrap(), "text");
    let Found { versions, context, receipt } = found.clone();
    let GetReceipt { replicas, answered, fallbacks, step, level } = receipt;
    assert_eq!((replicas, answered, fallbacks, level), (3, 3, 0, Level::All));
    let ShownVersion { value, dot, written_at_ms, expires_at_ms } = versions[0].clone();
    assert!(expires_at_ms.unwrap() >= written_at_ms + 3_599_000 && !dot.to_string().is_empty());
    let versions = vec![ShownVersion { value, dot, written_at_ms, expires_at_ms }];
    let receipt = GetReceipt { replicas, answered, fallbacks, step, level };
    assert_eq!(Found { versions, context, receipt }, found);

    // Whatever becomes bytes is a value.
    client.put(&keyspace(), &key, vec![0xff, 0], PutOptions::default()).await.unwrap();
    client.put(&keyspace(), &key, String::from("more"), put_options()).await.unwrap();
    client.delete(&keyspace(), &key, put_options()).await.unwrap();
    let gone = client.get(&keyspace(), &key, GetOptions::default()).await.unwrap();
    assert!(gone.versions.is_empty() && gone.value().is_none() && !gone.context.is_empty());
}

async fn conflict(client: &Client) {
    let key = Key::new("sdk-conflict").unwrap();
    for (value, context) in [("one", ContextArg::Blind), ("two", ContextArg::Sibling)] {
        client.put(&keyspace(), &key, value, PutOptions { context, ..put_options() }).await.unwrap();
    }
    let found = get(client, "sdk-conflict").await;
    assert!(found.versions.len() == 2 && found.value().is_none());
    let context = ContextArg::Token(found.context);
    client.put(&keyspace(), &key, "both", PutOptions { context, ..put_options() }).await.unwrap();
    assert_eq!(get(client, "sdk-conflict").await.value().unwrap(), "both");
}

async fn levels(client: &Client) {
    let key = Key::new("sdk-levels").unwrap();
    let all =
        [Level::Count(1), Level::Quorum, Level::All, Level::LocalOne, Level::LocalQuorum, Level::EachQuorum];
    for level in all {
        let name = match level {
            Level::Count(1) => "one",
            Level::Count(_) => "another number",
            Level::Quorum => "quorum",
            Level::All => "all",
            Level::LocalOne => "local_one",
            Level::LocalQuorum => "local_quorum",
            Level::EachQuorum => "each_quorum",
        };
        assert_eq!((level.to_string().as_str(), name.parse::<Level>().unwrap()), (name, level));
        let options = PutOptions { level: Some(level), ..put_options() };
        let receipt = client.put(&keyspace(), &key, name, options).await.unwrap().receipt;
        assert_eq!(receipt.level, level);
        let options = GetOptions { level: Some(level), timeout: TIMEOUT_MAX };
        assert_eq!(client.get(&keyspace(), &key, options).await.unwrap().receipt.level, level);
    }
    assert!("most".parse::<Level>().is_err());
}

async fn wrong_requests(client: &Client) {
    let (key, nowhere) = (Key::new("sdk-wrong").unwrap(), KeyspaceName::new("nowhere").unwrap());
    let options = GetOptions { level: Some(Level::Count(4)), ..GetOptions::default() };
    let error = client.get(&keyspace(), &key, options).await.unwrap_err();
    assert_eq!(error, GetError::UnmeetableLevel { asked: 4, there: 3 });
    let error = client.get(&nowhere, &key, GetOptions::default()).await.unwrap_err();
    assert_eq!(error, GetError::UnknownKeyspace);
    let error = client.put(&nowhere, &key, "value", put_options()).await.unwrap_err();
    assert_eq!((error.certainty(), error), (Certainty::Failed, PutError::UnknownKeyspace));
    let context = ContextArg::Token("nonsense".to_owned());
    let options = PutOptions { context, ..put_options() };
    let error = client.delete(&keyspace(), &key, options).await.unwrap_err();
    assert!(matches!(error, PutError::BadContext(_)));
    let large = vec![0; 16 * 1024 * 1024 + 1];
    let error = client.put(&keyspace(), &key, large, put_options()).await.unwrap_err();
    assert_eq!(error, PutError::ValueTooLarge { limit: 16 * 1024 * 1024 });
}

async fn cluster(client: &Client) {
    let seen: ClusterReply = client.cluster().await.unwrap();
    let ClusterReply { name, id, seen_by, step, partitions, members } = seen.clone();
    assert_eq!((name.as_str(), partitions, members.len()), ("dev", 256, 3));
    assert!(!id.is_empty() && members.iter().any(|member| member.node == seen_by));
    let members = members.into_iter().map(|member| {
        let MemberView { node, name, dc, zone, weight, address, state, incarnation, replicas } = member;
        assert_eq!((dc.as_str(), weight, replicas, state.name()), ("dc1", 100, 256, "alive"));
        assert!(name.as_str().starts_with('n') && zone.as_str().starts_with('z') && address.is_some());
        assert!(node.to_string().starts_with(&node.short()));
        MemberView { node, name, dc, zone, weight, address, state, incarnation, replicas }
    });
    let members = members.collect();
    assert_eq!(ClusterReply { name, id, seen_by, step, partitions, members }, seen);
}

/// Whether a write that ended so may have been applied.
fn may_be_applied(error: &PutError) -> bool {
    match error {
        PutError::Unknown { acked, needed, why } => acked <= needed && !why.is_empty(),
        PutError::ValueTooLarge { limit } => *limit == 0,
        PutError::UnmeetableLevel { asked, there } => asked < there,
        PutError::BadContext(why) => why.is_empty(),
        PutError::BadClock { node_ms } => *node_ms == 0,
        PutError::Unavailable { needed, alive } => needed < alive,
        PutError::Unreachable { tried } => *tried == 0,
        PutError::UnknownKeyspace
        | PutError::ContextNeeded
        | PutError::TooManySiblings
        | PutError::TooOld
        | PutError::NotAllowed
        | PutError::Overloaded
        | PutError::DiskFull
        | PutError::NotReady => false,
    }
}

/// Whether the same read may succeed later.
fn is_worth_a_retry(error: &GetError) -> bool {
    match error {
        GetError::UnknownKeyspace | GetError::NotAllowed => false,
        GetError::UnmeetableLevel { asked, there } => asked < there,
        GetError::Nonsense(answer) => answer.is_empty(),
        GetError::Unavailable { needed, alive } => needed > alive,
        GetError::NotAnswered { answered, needed, why } => answered < needed && !why.is_empty(),
        GetError::Unreachable { tried } => *tried > 0,
        GetError::Overloaded | GetError::NotReady => true,
    }
}

fn errors() {
    let why = || "a reason".to_owned();
    let writes = [
        PutError::ValueTooLarge { limit: 1 },
        PutError::UnknownKeyspace,
        PutError::UnmeetableLevel { asked: 4, there: 3 },
        PutError::BadContext(why()),
        PutError::ContextNeeded,
        PutError::TooManySiblings,
        PutError::BadClock { node_ms: 1 },
        PutError::TooOld,
        PutError::NotAllowed,
        PutError::Unavailable { needed: 2, alive: 1 },
        PutError::Overloaded,
        PutError::DiskFull,
        PutError::NotReady,
        PutError::Unreachable { tried: 3 },
        PutError::Unknown { acked: 1, needed: 2, why: why() },
    ];
    for error in writes {
        let certain = match error.certainty() {
            Certainty::Failed => true,
            Certainty::Unknown => false,
        };
        assert!(certain != may_be_applied(&error) && !error.to_string().is_empty(), "{error:?}");
    }
    let reads = [
        (GetError::UnknownKeyspace, false),
        (GetError::UnmeetableLevel { asked: 4, there: 3 }, false),
        (GetError::NotAllowed, false),
        (GetError::Nonsense(why()), false),
        (GetError::Unavailable { needed: 2, alive: 1 }, true),
        (GetError::Overloaded, true),
        (GetError::NotReady, true),
        (GetError::Unreachable { tried: 3 }, true),
        (GetError::NotAnswered { answered: 1, needed: 2, why: why() }, true),
    ];
    for (error, retry) in reads {
        assert_eq!((is_worth_a_retry(&error), error.certainty()), (retry, Certainty::Failed));
        let ClusterError(inside) = ClusterError::from(error.clone());
        assert!(inside == error && !ClusterError(inside).to_string().is_empty());
    }
    let Tried { address, why } = Tried { address: "127.0.0.1:7400".parse().unwrap(), why: why() };
    let error = ConnectError::Unreachable { tried: vec![Tried { address, why }] };
    assert!(error.to_string().contains("127.0.0.1:7400"));
}

/// What users' own types derive, and what threads need, these have.
fn traits() {
    fn value<T: Clone + Debug + PartialEq + Eq + Send + Sync + 'static>() {}
    fn shown<T: Clone + Debug + Display + Error + Send + Sync + 'static>() {}
    fn shared<T: Clone + Send + Sync + 'static>() {}
    fn copied<T: Copy>() {}
    shared::<Client>();
    (value::<Profile>(), value::<PutOptions>(), value::<GetOptions>(), value::<ContextArg>());
    (value::<Written>(), value::<Found>(), value::<ShownVersion>(), value::<ClusterReply>());
    (value::<MemberView>(), value::<Tried>(), value::<PutError>(), value::<GetError>());
    (shown::<ConnectError>(), shown::<PutError>(), shown::<GetError>(), shown::<ClusterError>());
    (copied::<Level>(), copied::<Counts>(), copied::<Certainty>());
    (copied::<PutReceipt>(), copied::<GetReceipt>());
    let keys = [Key::new("b").unwrap(), Key::new("a").unwrap()];
    assert_eq!(BTreeSet::from(keys.clone()).first(), keys.last());
    assert_eq!(HashSet::from(keys).len() + HashSet::from([Level::All, Level::All]).len(), 3);
    let names = BTreeSet::from([keyspace(), KeyspaceName::default()]);
    assert_eq!((names.len(), names.into_iter().collect::<HashSet<_>>().len()), (1, 1));
}
