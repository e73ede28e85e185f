//! Tests of whole connections, with a stream in memory and a scripted coordinator.

mod conversations;
mod floods;
mod idle;
mod large_replies;
mod sentinel;
mod threads;

use super::{CloseReason, RedisConnection};
use crate::redis::session::{RedisService, Session};
use crate::store::fake::{self, reply};
use anser_model::RingVersion;
use anser_model::ring::{AccessAction, AccessChange, CertificateName, Change, ChangeId};
use anser_model::types::operation::{self, Command, Environment, Revision, run_request};
use anser_proto::Body;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::ExecuteReply;
use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::time::{Instant, timeout};

/// Records each write.
struct Writes<'a>(&'a mut Vec<String>);

impl AsyncWrite for Writes<'_> {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.push(String::from_utf8_lossy(bytes).into_owned());
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[derive(Default)]
struct Served {
    writes: Vec<String>,
    /// The key and the number of commands of each request.
    requests: Vec<String>,
    reason: Option<CloseReason>,
}

impl Served {
    /// The first word of each line.
    fn words(&self) -> String {
        self.writes.concat().lines().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
    }
}

/// The failure of a request with this key and these commands, if any. A scan has neither.
type Fault = fn(&[u8], &[Command]) -> Option<Failure>;

/// A coordinator that executes commands in memory.
fn coordinator(fault: Fault) -> impl FnMut(&ClientRequest) -> Option<Body> {
    let mut entries = HashMap::new();
    let mut revision = 0;
    move |request: &ClientRequest| {
        let ClientRequest::Execute(execute) = request else {
            return reply(Outcome::Failed(fault(b"", &[]).unwrap_or(Failure::NotAllowed)));
        };
        if let Some(failure) = fault(execute.key.as_bytes(), &execute.request.commands) {
            return reply(Outcome::Failed(failure));
        }
        let replies = run_request(&execute.request.commands, |command| {
            revision += 1;
            let next_revision = Revision(revision);
            let value_bytes_max = 1 << 24;
            let environment = Environment {
                next_revision,
                now_ms: 0,
                default_ttl_ms: None,
                writer: 0,
                value_bytes_max,
                can_page: false,
            };
            operation::execute(command, entries.entry(execute.key.clone()).or_default(), &environment).0
        });
        reply(Outcome::Executed(ExecuteReply {
            replies,
            replicas: 3,
            durable: 2,
            fallbacks: 0,
            ring_version: RingVersion(1),
        }))
    }
}

/// Serves `input`, which arrives at once.
fn serve(is_logged_in: bool, input: &str, fault: Fault) -> Served {
    let mut served = Served::default();
    fake::run(coordinator(fault), async |store, caller, fake| {
        let service = Rc::new(RedisService::new(store.clone()));
        let client = service.clients.add(store.config().reported_address());
        let session = Session::new(service, client, is_logged_in.then(|| caller.clone()));
        let stream = tokio::io::join(input.as_bytes(), Writes(&mut served.writes));
        served.reason =
            Some(RedisConnection::new(session, stream, store.sockets().watch_nothing()).run().await);
        for request in fake.batches.borrow().iter().flatten() {
            let ClientRequest::Execute(execute) = request else { continue };
            served.requests.push(format!("{}{}", execute.key, execute.request.commands.len()));
        }
    });
    served
}

#[test]
fn batch_takes_one_request_per_key_and_one_write() {
    let served = serve(true, "INCR a\nINCR b\nMGET a b\nINCR a\nPING\nINCR a\n", |_, _| None);
    assert_eq!(served.words(), ":1 :1 *2 $1 1 $1 1 :2 +PONG :3");
    assert_eq!(served.writes.len(), 1, "{:?}", served.writes);
    let mut requests = served.requests;
    requests[..2].sort();
    assert_eq!(requests, ["a3", "b2", "a1"]);
}

#[test]
fn transaction_runs_the_commands_after_a_keyspace_command() {
    let served = serve(true, "MULTI\nINCR a\nFLUSHDB\nINCR b\nEXEC\n", |_, _| None);
    assert_eq!(served.words(), "+OK +QUEUED +QUEUED +QUEUED *3 :1 -ERR :1");
}

#[test]
fn error_within_a_transaction_never_invites_a_retry() {
    let served =
        serve(true, "MULTI\nINCR a\nDBSIZE\nEXEC\n", |key, _| key.is_empty().then_some(Failure::Overloaded));
    assert_eq!(served.words(), "+OK +QUEUED +QUEUED *2 :1 -ERR");
}

#[test]
fn rejected_exec_ends_the_transaction() {
    let served = serve(true, "MULTI\nINCR a\nEXEC now\nGET a\n", |_, _| None);
    assert_eq!(served.words(), "+OK +QUEUED -EXECABORT $-1");
}

#[test]
fn transaction_limit_counts_the_replies_that_it_holds() {
    let served = serve(true, &format!("MULTI\n{}EXEC\n", "COMMAND\n".repeat(600)), |_, _| None);
    assert!(served.words().ends_with("-EXECABORT"));
}

#[test]
fn pop_from_too_many_keys_is_refused() {
    let served = serve(true, &format!("BLPOP{} 0\n", " a".repeat(1025)), |_, _| None);
    assert_eq!((served.words().as_str(), served.requests.len()), ("-ERR", 0));
}

#[test]
fn full_disk_fails_only_the_commands_that_store_data() {
    let fault = |_: &[u8], commands: &[Command]| {
        commands.iter().any(Command::stores_data).then_some(Failure::DiskFull)
    };
    let served = serve(true, "GET a\nSET a 1\nDEL a\n", fault);
    assert_eq!(served.words(), "$-1 -OOM :0");
    assert_eq!(served.requests, ["a3", "a1", "a1", "a1"]);
}

#[test]
fn request_with_an_unknown_outcome_is_not_repeated() {
    let served = serve(true, "INCR a\nINCR a\n", |_, _| Some(Failure::Unknown { acked: 1, needed: 2 }));
    assert_eq!((served.words().as_str(), served.requests.len()), ("-UNKNOWN -UNKNOWN", 1));
}

#[test]
fn error_invites_a_retry_only_if_nothing_happened_and_nothing_follows() {
    let fault =
        |key: &[u8], _: &[Command]| (key == b"down").then_some(Failure::Unavailable { needed: 2, alive: 1 });
    for (input, words) in [
        ("INCR down\n", "-NOREPLICAS"),
        ("INCR down\nINCR up\n", "-ERR :1"),
        ("INCR down\nPING\n", "-ERR +PONG"),
        ("INCR down\n*2\r\n", "-ERR"),
        ("MGET up down\n", "-NOREPLICAS"),
        ("MSET up 1 down 1\n", "-UNKNOWN"),
        ("MULTI\nGET up\nINCR down\nEXEC\n", "+OK +QUEUED +QUEUED -NOREPLICAS"),
        ("MULTI\nINCR up\nINCR down\nEXEC\n", "+OK +QUEUED +QUEUED -UNKNOWN"),
    ] {
        assert_eq!(serve(true, input, fault).words(), words, "{input:?}");
    }
}

#[test]
fn reads_whose_replies_exceed_a_request_keep_their_results() {
    let value = "x".repeat(9_000_000);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$9000000\r\n{value}\r\n");
    let served = serve(true, &(set + "GET a\nGET a\nSTRLEN a\nDEL a\nSTRLEN a\n"), |_, _| None);
    let expected = format!("+OK\r\n$9000000\r\n{value}\r\n$9000000\r\n{value}\r\n:9000000\r\n:1\r\n:0\r\n");
    assert!(served.writes.concat() == expected, "{:?}", served.requests);
}

#[test]
fn only_login_commands_and_small_requests_pass_before_a_login() {
    let served =
        serve(false, "GET a\nPING\nMULTI\nHELLO 3\nAUTH default x\nGET a\nRESET\nGET a\n", |_, _| None);
    assert_eq!(served.words(), "-NOAUTH -NOAUTH -NOAUTH -NOAUTH +OK $-1 +RESET -NOAUTH");
    assert_eq!(served.requests, ["a1"]);

    let large = format!("*2\r\n$4\r\nPING\r\n$20000\r\n{}\r\n", "x".repeat(20_000));
    assert_eq!(serve(false, &large, |_, _| None).reason, Some(CloseReason::Protocol));
    assert_eq!(
        serve(false, &format!("AUTH default x\n{large}"), |_, _| None).reason,
        Some(CloseReason::Client)
    );
}

#[test]
fn connection_without_a_valid_login_closes_at_its_deadline() {
    fake::run(
        |_| None,
        async |store, caller, fake| {
            let [operator, name] = ["admin", caller.name()].map(|name| CertificateName::new(name).unwrap());
            let change =
                Change::Access(Box::new(AccessChange { operator, name, action: AccessAction::Revoke }));
            let service = Rc::new(RedisService::new(store.clone()));
            let sessions = [None, Some(caller.clone())].map(|caller| {
                Session::new(service.clone(), service.clients.add(store.config().reported_address()), caller)
            });
            fake.mailboxes.set_record(fake::record().next(ChangeId(1), &change).unwrap().unwrap().into());
            for session in sessions {
                let (_client_side, stream) = tokio::io::duplex(64);
                let mut connection = RedisConnection::new(session, stream, store.sockets().watch_nothing());
                connection.login_deadline = Some(Instant::now() + Duration::from_millis(20));
                assert_eq!(timeout(Duration::from_secs(5), connection.run()).await, Ok(CloseReason::Access));
            }
        },
    );
}

#[test]
fn transaction_may_select_only_its_own_database() {
    let served = serve(true, "MULTI\nSELECT 0\nINCR a\nEXEC\nMULTI\nSELECT 1\nEXEC\n", |_, _| None);
    assert_eq!(served.words(), "+OK +QUEUED +QUEUED *2 +OK :1 +OK -ERR -EXECABORT");
}

#[test]
fn empty_key_is_absent_in_a_transaction() {
    let served = serve(true, "WATCH ''\nMULTI\nINCR a\nMGET '' a\nDEL ''\nEXEC\n", |_, _| None);
    assert_eq!(served.words(), "+OK +OK +QUEUED +QUEUED +QUEUED *3 :1 *2 $-1 $1 1 :0");
}

#[test]
fn waitaof_counts_only_synced_replicas() {
    let fault: Fault = |key, _| (key == b"lost").then_some(Failure::Unknown { acked: 1, needed: 2 });
    for (input, words) in [
        ("WAIT 0 0\nWAITAOF 0 0 0\n", ":0 *2 :1 :0"),
        ("INCR a\nWAIT 2 0\nWAITAOF 1 2 0\n", ":1 :1 *2 :1 :1"),
        ("INCR lost\nINCR a\nWAITAOF 1 2 0\n", "-UNKNOWN :1 *2 :0 :0"),
    ] {
        assert_eq!(serve(true, input, fault).words(), words, "{input:?}");
    }
}
