//! Tests of whole runs.

mod clients;
mod json;
mod limits;
mod patterns;
mod transcript;

use crate::{Invocation, Limits, Outcome, Scripts, ServerInfo};
use anser_model::Key;
use anser_model::operation::{Entry, Environment, Revision, execute};
use anser_model::ring::Permission;
use anser_resp::{Frame, Protocol};
use bytes::{Bytes, BytesMut};
use std::sync::Arc;
use std::time::Duration;

const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(1),
    now_ms: 1_700_000_000_000,
    default_ttl_ms: None,
    writer: 1,
    value_bytes_max: 1 << 20,
    can_page: false,
};

/// Limits that a busy machine does not reach by accident.
fn patient() -> Limits {
    Limits { time_max: Duration::from_secs(600), ..Limits::default() }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// The encoded frame, with spaces for line breaks.
fn text(frame: &Frame, protocol: Protocol) -> String {
    let mut out = BytesMut::new();
    frame.encode(protocol, &mut out);
    String::from_utf8_lossy(&out).replace("\r\n", " ").trim_end().into()
}

/// A server whose `INFO` has only the section `cluster`.
#[derive(Debug)]
struct Standalone;

impl ServerInfo for Standalone {
    fn receivers(&self, _channel: &Bytes) -> Frame {
        Frame::Integer(0)
    }

    fn info(&self, sections: &[Bytes]) -> Frame {
        Frame::Verbatim(
            if sections == ["cluster"] { "# Cluster\r\ncluster_enabled:0\r\n" } else { "" }.into(),
        )
    }
}

/// A store with the single key `k`.
struct Client {
    scripts: Scripts,
    entry: Option<Entry>,
    environment: Environment,
}

impl Client {
    fn new(limits: Limits) -> Client {
        Client { scripts: Scripts::new(limits), entry: None, environment: ENVIRONMENT }
    }

    fn invocation(&self, source: &str, arguments: &[&str]) -> Result<Invocation, Frame> {
        Ok(Invocation {
            replays: crate::Replays::new(),
            script: block_on(self.scripts.load(Bytes::copy_from_slice(source.as_bytes())))?,
            keys: vec![Key::new("k").unwrap()],
            others: Arc::default(),
            arguments: arguments.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect(),
            entry: self.entry.clone(),
            environment: self.environment,
            is_read_only: false,
            permission: Permission::Write,
            server: Arc::new(Standalone),
        })
    }

    /// Runs a script, and checks that its writes have the same effect at another replica.
    fn run(&mut self, source: &str, arguments: &[&str]) -> Outcome {
        let outcome = match self.invocation(source, arguments) {
            Ok(invocation) => block_on(self.scripts.run(invocation)),
            Err(reply) => Outcome::unchanged(reply, self.entry.clone()),
        };
        for write in &outcome.writes {
            self.environment.writer += 1;
            execute(write, &mut self.entry, &self.environment);
        }
        let content = |entry: &Option<Entry>| entry.as_ref().map(|it| (it.value.render(), it.expires_at_ms));
        assert_eq!(content(&self.entry), content(&outcome.entry), "{source}");
        outcome
    }

    fn eval(&mut self, source: &str, arguments: &[&str]) -> String {
        text(&self.run(source, arguments).reply, Protocol::Resp2)
    }
}
