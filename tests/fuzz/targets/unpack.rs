//! `cmsgpack.unpack` and `struct.unpack`, called by a script that checks their results.

#![no_main]

use anser_evaluator::{LoadedKeys, Workspace, WorkspaceLimits};
use anser_model::types::operation::{Environment, Revision};
use anser_model::ring::Permission;
use anser_resp::Frame;
use anser_script::{Invocation, ScriptLimits, Scripts, ServerInfo, Stop};
use bytes::Bytes;
use std::sync::{Arc, LazyLock};

const SOURCE: &str = include_str!("../../../node/script/src/tests/unpack_any.lua");
const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(1),
    now_ms: 1_700_000_000_000,
    default_ttl_ms: None,
    writer: 1,
    value_bytes_max: 1 << 20,
    can_page: false,
};

static SCRIPTS: LazyLock<Scripts> = LazyLock::new(|| Scripts::new(ScriptLimits::default()));

#[derive(Debug)]
struct SilentServer;

impl ServerInfo for SilentServer {
    fn database(&self) -> u32 {
        0
    }

    fn info(&self, _sections: &[Bytes]) -> Frame {
        Frame::Null
    }

    fn receivers(&self, _channel: &Bytes) -> Frame {
        Frame::Null
    }
}

async fn check(input: &[u8]) {
    let invocation = Invocation {
        script: SCRIPTS.load(SOURCE.into()).await.unwrap(),
        keys: Vec::new(),
        arguments: vec![Bytes::copy_from_slice(input)],
        workspace: Workspace::new(&LoadedKeys::default(), ENVIRONMENT, WorkspaceLimits::default()),
        is_read_only: true,
        permission: Permission::Read,
        server: Arc::new(SilentServer),
    };
    match SCRIPTS.run(invocation).await {
        Ok(outcome) => assert_eq!(outcome.reply, Frame::Integer(1)),
        Err(stop) => assert!(matches!(stop, Stop::Library { .. } | Stop::Time(_)), "{stop}"),
    }
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(check(input));
});
