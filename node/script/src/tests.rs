//! Tests of whole runs.

mod clients;
mod json;
mod limits;
mod packing;
mod patterns;
mod transcript;

use crate::{Invocation, ScriptLimits, ScriptLoadError, Scripts, ServerInfo, Stop};
use anser_evaluator::{LoadedKeys, Workspace};
use anser_model::Key;
use anser_model::ring::Permission;
use anser_model::types::operation::{Command, Entry, Environment, Reply, Revision, execute};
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
fn patient() -> ScriptLimits {
    ScriptLimits { time_max: Duration::from_secs(600), ..ScriptLimits::default() }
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
    fn database(&self) -> u32 {
        2
    }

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
    fn new(limits: ScriptLimits) -> Client {
        Client { scripts: Scripts::new(limits), entry: None, environment: ENVIRONMENT }
    }

    fn workspace(&self) -> Workspace {
        let mut snapshot = LoadedKeys::default();
        snapshot.add_copy(Key::new("k").unwrap(), self.entry.clone());
        Workspace::new(&snapshot, self.environment, anser_evaluator::WorkspaceLimits::default())
    }

    fn invocation(&self, source: &str, arguments: &[&str]) -> Result<Invocation, ScriptLoadError> {
        Ok(Invocation {
            script: block_on(self.scripts.load(Bytes::copy_from_slice(source.as_bytes())))?,
            keys: vec!["k".into()],
            arguments: arguments.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect(),
            workspace: self.workspace(),
            is_read_only: false,
            permission: Permission::Write,
            server: Arc::new(Standalone),
        })
    }

    /// Runs a script, and applies its writes as another replica would.
    fn run(&mut self, source: &str, arguments: &[&str]) -> Result<Ran, Stop> {
        let outcome = match self.invocation(source, arguments) {
            Ok(invocation) => block_on(self.scripts.run(invocation))?,
            Err(ScriptLoadError::Invalid(reply)) => return Ok(Ran { reply, writes: Vec::new() }),
            Err(ScriptLoadError::Stopped(stop)) => return Err(stop),
        };
        let mut workspace = outcome.workspace;
        let read = |workspace: &mut Workspace| {
            let Ok(Reply::Value(entry)) = workspace.execute(&Key::new("k").unwrap(), Command::Get) else {
                panic!("the key has no copy");
            };
            entry.map(|entry| (entry.value.render(), entry.expires_at_ms))
        };
        let expected = read(&mut workspace);
        let writes: Vec<_> = workspace.finish().writes.into_iter().map(|(_, write)| write).collect();
        for write in &writes {
            self.environment.writer += 1;
            execute(write, &mut self.entry, &self.environment);
        }
        assert_eq!(read(&mut self.workspace()), expected, "{source}");
        Ok(Ran { reply: outcome.reply, writes })
    }

    /// The encoded reply, or else the reason for the stop.
    fn eval(&mut self, source: &str, arguments: &[&str]) -> String {
        match self.run(source, arguments) {
            Ok(ran) => text(&ran.reply, Protocol::Resp2),
            Err(stop) => format!("stopped: {stop}"),
        }
    }
}

#[derive(Debug)]
struct Ran {
    reply: Frame,
    writes: Vec<Command>,
}
