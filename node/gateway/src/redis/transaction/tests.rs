//! Tests of blocks and scripts on a whole connection, against the real states of keys in both modes.

mod abandoned;
mod auto;
mod blocked_order;
mod clocks;
mod deliveries;
mod examples;
mod grants;
mod keep_alive;
mod listings;
mod oracle;
mod outages;
mod programs;
mod properties;
mod replicas;
mod sketches;
mod streams;
mod threads;
mod write_order;

use crate::config::{Conditional, Config, Multi};
use crate::redis::connection::RedisConnection;
use crate::redis::session::{RedisService, Session, SessionLimits};
use crate::store::fake::{self, FakeNode};
use anser_model::KeyspaceName;
use anser_model::ring::{Change, ChangeId, Properties, Record};
use anser_proto::consensus::limits::KeyLimits;
use anser_resp::{Frame, Protocol};
use anser_script::Scripts;
use bytes::{Bytes, BytesMut};
use replicas::Replicas;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

/// A time limit that a busy machine does not reach.
const PATIENCE: Duration = Duration::from_secs(600);
/// The deadline of one [`Setup::run`]. A panic of the replicas ends only the exchange's task. That task also
/// times out the requests, so the client would wait forever.
const RUN_TIME_MAX: Duration = Duration::from_secs(300);
/// With this limit, two values make a block too large for a transaction.
const SMALL_BLOCK_BYTES_MAX: usize = 16 << 20;

/// The mode and the limits of a test.
#[derive(Clone, Copy, Debug)]
struct Setup {
    is_linearizable: bool,
    multi: Multi,
    /// The time of the replicas. That of the gateway is [`fake::WALL_MS`].
    replica_ms: u64,
    value_bytes_max: usize,
    /// A larger collection is paged.
    unpaged_bytes: usize,
    /// Whether the replicas flush large registers. The check is slow, and only plain commands read the pages.
    has_flushes: bool,
    limits: SessionLimits,
    scripts: anser_script::ScriptLimits,
}

impl Setup {
    /// The real limits, except for those on time.
    fn real(is_linearizable: bool) -> Setup {
        Setup {
            is_linearizable,
            multi: Config::default().multi,
            replica_ms: fake::WALL_MS,
            value_bytes_max: Config::default().value_bytes_max,
            unpaged_bytes: anser_model::types::pages::PageSizes::default().unpaged_bytes,
            has_flushes: false,
            limits: SessionLimits { shared_run_max: PATIENCE, ..SessionLimits::default() },
            scripts: anser_script::ScriptLimits {
                time_max: PATIENCE,
                ..anser_script::ScriptLimits::default()
            },
        }
    }

    /// Like [`Setup::real`], with blocks that are atomic across keys only if they need it.
    fn per_key(is_linearizable: bool) -> Setup {
        Setup { multi: Multi::PerKey, ..Setup::real(is_linearizable) }
    }

    /// Like [`Setup::real`] in a linearizable keyspace, where a block that writes over 16 MiB runs per key.
    /// A final transaction has only the keys of an ordinary one.
    fn with_small_blocks() -> Setup {
        let mut setup = Setup::real(true);
        setup.limits.block_bytes_max = SMALL_BLOCK_BYTES_MAX;
        setup.limits.final_keys = KeyLimits::PLAIN;
        setup
    }

    /// The ring record with the tested keyspace.
    fn record(self) -> Record {
        let name = keyspace_name();
        let properties = Properties::default();
        let change = match self.is_linearizable {
            true => Change::CreateLinearizable { name, properties },
            false => Change::CreateKeyspace { name, properties },
        };
        fake::record().next(ChangeId(1), &change).unwrap().unwrap()
    }

    fn run(self, test: impl AsyncFnOnce(&mut Client<'_>)) {
        let config = Config {
            keyspaces: vec![keyspace_name()],
            conditional: Conditional::BestEffort,
            multi: self.multi,
            flush: true,
            value_bytes_max: self.value_bytes_max,
            wait_max: PATIENCE,
            ..Config::default()
        };
        let mut replicas = Replicas::new(self);
        fake::run_with(
            config,
            move |request| replicas.answer(request),
            async |store, caller, fake| {
                // Virtual time would jump to the next timeout whenever a script runs on its thread.
                tokio::time::resume();
                fake.join(self.record());
                let mut service = RedisService::new(store.clone());
                service.limits = self.limits;
                service.scripts = Scripts::new(self.scripts).into();
                let client = service.clients.add(store.config().reported_address());
                let session = Session::new(Rc::new(service), client, Some(caller.clone()));
                let (near, far) = tokio::io::duplex(1 << 20);
                tokio::task::spawn_local(
                    RedisConnection::new(session, far, store.sockets().watch_nothing()).run(),
                );
                let mut client = Client { stream: BufReader::new(near), fake };
                tokio::time::timeout(RUN_TIME_MAX, test(&mut client)).await.expect("a reply is missing");
            },
        );
    }
}

fn keyspace_name() -> KeyspaceName {
    KeyspaceName::new("tested").unwrap()
}

type Request = Vec<Bytes>;

fn request(line: &str) -> Request {
    line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// The block with which Celery records a job.
fn job_record() -> [Request; 2] {
    ["ZADD index 1 tag", r#"HSET unacked tag [{"body":"","properties":{"delivery_tag":"tag"}}]"#].map(request)
}

fn eval(source: &str, keys: &str) -> Request {
    ["EVAL".into(), source.to_owned().into()].into_iter().chain(request(keys)).collect()
}

struct Client<'a> {
    stream: BufReader<DuplexStream>,
    fake: &'a FakeNode,
}

impl Client<'_> {
    async fn send(&mut self, request: Request) {
        let mut encoded = BytesMut::new();
        Frame::Array(request.into_iter().map(Frame::Bulk).collect()).encode(Protocol::Resp2, &mut encoded);
        self.stream.write_all(&encoded).await.unwrap();
    }

    async fn call(&mut self, request: Request) -> Frame {
        self.send(request).await;
        self.read().await
    }

    async fn run(&mut self, line: &str) -> Frame {
        self.call(request(line)).await
    }

    /// Returns the reply of `EXEC`.
    async fn exec(&mut self, requests: impl IntoIterator<Item = Request>) -> Frame {
        assert_eq!(self.run("MULTI").await, Frame::OK);
        for request in requests {
            self.call(request).await;
        }
        self.run("EXEC").await
    }

    async fn read(&mut self) -> Frame {
        let mut line = String::new();
        self.stream.read_line(&mut line).await.unwrap();
        let (marker, text) = line.trim_end().split_at(1);
        match (marker, text) {
            ("+", _) => Frame::Simple(text.to_owned().into()),
            ("-", _) => Frame::error(text.to_owned()),
            (":", _) => Frame::Integer(text.parse().unwrap()),
            ("$" | "*", "-1") => Frame::Null,
            ("$", _) => {
                let length: usize = text.parse().unwrap();
                let mut content = vec![0; length + 2];
                self.stream.read_exact(&mut content).await.unwrap();
                content.truncate(length);
                Frame::bulk(content)
            }
            ("*", _) => {
                let mut items = Vec::new();
                for _ in 0..text.parse().unwrap() {
                    items.push(Box::pin(self.read()).await);
                }
                Frame::Array(items)
            }
            _ => panic!("{line}"),
        }
    }
}

/// Whether a frame is an error that starts with a text.
fn is_error(frame: &Frame, start: &str) -> bool {
    matches!(frame, Frame::Error(text) if text.starts_with(start.as_bytes()))
}
