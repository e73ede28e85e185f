//! Clients of different request threads share the node's queues and scripts.

use super::replicas::{Replicas, executed};
use super::{Client, RUN_TIME_MAX, SMALL_BLOCK_BYTES_MAX, Setup, eval, is_error, request};
use crate::config::Config;
use crate::redis::blocked::Blocked;
use crate::redis::connection::RedisConnection;
use crate::redis::session::{RedisService, Session, SharedService};
use crate::store::fake;
use anser_model::KeyspaceId;
use anser_model::types::operation::{Rejection, Reply, TransactionCommand};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::limits::KeyLimits;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

/// Runs a test with four connections to a linearizable keyspace, which alternate between two services.
pub(super) fn run(test: impl AsyncFnOnce([Client<'_>; 4], &Blocked)) {
    run_with_faults(|_| None, test);
}

/// The way in which a request fails.
pub(super) enum Fault {
    /// It has no effect.
    Refusal(Failure),
    /// It has no effect, since its first command meets a limit.
    Limit(Rejection),
    /// It is applied, and gets no reply.
    LostReply,
    /// It is refused as long as its key is locked.
    Contention,
    /// Its transaction has been aborted.
    LostLock,
}

/// Like [`run`], with replicas that fail the requests for which `fault` says so.
pub(super) fn run_with_faults(
    fault: impl FnMut(&ExecuteRequest) -> Option<Fault> + 'static,
    test: impl AsyncFnOnce([Client<'_>; 4], &Blocked),
) {
    run_with_service(fault, async |clients, service| test(clients, &service.blocked).await);
}

/// Like [`run_with_faults`], but passes the service of the first connection. A final transaction has only the
/// keys of an ordinary one, so that few keys exceed it.
pub(super) fn run_with_service(
    fault: impl FnMut(&ExecuteRequest) -> Option<Fault> + 'static,
    test: impl AsyncFnOnce([Client<'_>; 4], &RedisService),
) {
    run_with_final_keys(KeyLimits::PLAIN, fault, test);
}

/// Like [`run_with_service`], with these limits on the keys of a final transaction.
pub(super) fn run_with_final_keys(
    final_keys: KeyLimits,
    mut fault: impl FnMut(&ExecuteRequest) -> Option<Fault> + 'static,
    test: impl AsyncFnOnce([Client<'_>; 4], &RedisService),
) {
    let mut replicas = Replicas::new(Setup::real(true));
    let config = Config { requests_max: 64, ..fake::config() };
    let coordinator = move |request: &ClientRequest| {
        let ClientRequest::Execute(execute) = request else { return replicas.answer(request) };
        let fault = fault(execute);
        replicas.may_block = matches!(fault, Some(Fault::Contention));
        match fault {
            Some(Fault::LostLock) => {
                let mut replies = vec![Reply::Skipped; execute.request.commands.len()];
                replies[0] = Reply::Aborted;
                executed(replies)
            }
            None | Some(Fault::Contention) => replicas.answer(request),
            Some(Fault::Refusal(failure)) => fake::reply(Outcome::Failed(failure)),
            Some(Fault::Limit(why)) => {
                let mut replies = vec![Reply::Skipped; execute.request.commands.len()];
                replies[0] = Reply::Rejected(why);
                executed(replies)
            }
            Some(Fault::LostReply) => replicas.answer(request).and(None),
        }
    };
    fake::run_with(config, coordinator, async |store, caller, fake| {
        let mut record = fake::record();
        record.linearizable.insert(KeyspaceId(1));
        fake.join(record);
        let shared = SharedService::new(store.config());
        let services = [store.clone(), fake.second_store()].map(|store| {
            let mut service = shared.clone().with_store(store);
            service.limits.block_bytes_max = SMALL_BLOCK_BYTES_MAX;
            service.limits.final_keys = final_keys;
            Rc::new(service)
        });
        let clients = [0, 1, 0, 1].map(|thread| {
            let service = &services[thread];
            let client = service.clients.add(store.config().reported_address());
            let session = Session::new(service.clone(), client, Some(caller.clone()));
            let (near, far) = tokio::io::duplex(1 << 20);
            let input = service.store.sockets().watch_nothing();
            tokio::task::spawn_local(RedisConnection::new(session, far, input).run());
            Client { stream: BufReader::new(near), fake }
        });
        timeout(RUN_TIME_MAX, test(clients, &services[0])).await.expect("a reply is missing");
    });
}

/// Sends a command, and waits until it has blocked.
pub(super) async fn block(client: &mut Client<'_>, line: &str, blocked: &Blocked) {
    let earlier = blocked.clients();
    client.stream.write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
    while blocked.clients() == earlier {
        sleep(Duration::from_millis(1)).await;
    }
}

/// The number of transactions that the node has committed.
fn commits(client: &Client<'_>) -> usize {
    let is_commit = |request: &&ClientRequest| {
        let ClientRequest::Execute(execute) = request else { return false };
        matches!(execute.request.transaction(), Some(TransactionCommand::Commit { .. }))
    };
    client.fake.batches.borrow().iter().flatten().filter(is_commit).count()
}

pub(super) fn popped(key: &'static str, item: &'static str) -> Frame {
    Frame::Array(vec![Frame::bulk(key), Frame::bulk(item)])
}

#[test]
fn newcomer_takes_only_what_the_waiting_clients_leave() {
    run(async |[mut newcomer, mut waiting, ..], blocked| {
        block(&mut waiting, "BLPOP jobs 0", blocked).await;
        newcomer.run("RPUSH jobs a").await;
        assert_eq!(newcomer.run("BLPOP jobs 1").await, Frame::Null);
        assert_eq!(waiting.read().await, popped("jobs", "a"));
        block(&mut waiting, "BLPOP jobs 0", blocked).await;
        newcomer.run("RPUSH jobs b b").await;
        assert_eq!(newcomer.run("BLPOP jobs 0.001").await, popped("jobs", "b"));
        assert_eq!(waiting.read().await, popped("jobs", "b"));
    });
}

#[test]
fn woken_pop_prefers_its_first_key() {
    run(async |[mut producer, mut first, mut second, _], blocked| {
        // The watches poll here. That of `bulk` starts first, and so is the first to read again.
        producer.run("BLPOP bulk 0.03").await;
        block(&mut first, "BLPOP urgent bulk 0", blocked).await;
        block(&mut second, "BLPOP bulk 0", blocked).await;
        producer.run("RPUSH urgent u").await;
        producer.run("RPUSH bulk b").await;
        assert_eq!(first.read().await, popped("urgent", "u"));
        assert_eq!(second.read().await, popped("bulk", "b"));
    });
}

#[test]
fn blocked_clients_of_all_threads_are_served_in_order_of_arrival() {
    run(async |[mut producer, mut workers @ ..], blocked| {
        for worker in &mut workers {
            block(worker, "BLPOP jobs 0", blocked).await;
        }
        for (worker, job) in workers.iter_mut().zip(["a", "b", "c"]) {
            producer.run(&format!("RPUSH jobs {job}")).await;
            assert_eq!(worker.read().await, popped("jobs", job));
        }
        assert_eq!(blocked.clients(), 0);
    });
}

#[test]
fn calls_of_all_threads_share_one_commit() {
    run(async |[mut first, mut second, ..], _| {
        first.run("RPUSH jobs a a").await;
        // The second call arrives while the first one waits for a reply.
        first.fake.delay.set(Duration::from_millis(10));
        let line = "LMOVE jobs taken LEFT RIGHT";
        assert_eq!(tokio::join!(first.run(line), second.run(line)), (Frame::bulk("a"), Frame::bulk("a")));
        assert_eq!(commits(&first), 1);
    });
}

#[test]
fn watched_blocks_share_one_commit_and_notice_its_earlier_writes() {
    for (earlier, is_change) in [
        (["INCR other", "GET present"], false),
        (["DEL missing", "EXPIRE missing 9"], false),
        (["INCR other", "SET present 1"], true),
        (["INCR other", "DEL present"], true),
        (["INCR other", "INCR missing"], true),
        (["INCR missing", "DEL missing"], true),
    ] {
        run(async |[mut first, mut second, ..], _| {
            first.run("SET present 1").await;
            for client in [&mut first, &mut second] {
                assert_eq!(client.run("WATCH present missing").await, Frame::OK);
            }
            // The second block arrives while the first one waits for its lock.
            first.fake.delay.set(Duration::from_millis(10));
            let later = async {
                sleep(Duration::from_millis(5)).await;
                second.exec([request("INCR done")]).await
            };
            let block = ["INCR done"].into_iter().chain(earlier).map(request);
            let (leading, following) = tokio::join!(first.exec(block), later);
            assert!(matches!(leading, Frame::Array(_)), "{leading:?}");
            let expected = if is_change { Frame::Null } else { Frame::Array(vec![Frame::Integer(2)]) };
            assert_eq!(following, expected, "{earlier:?}");
            assert_eq!(first.run("GET done").await, Frame::bulk(if is_change { "1" } else { "2" }));
            assert_eq!(commits(&first), 1, "{earlier:?}");
        });
    }
}

#[test]
fn script_is_loaded_and_flushed_for_all_threads() {
    run(async |[mut first, mut second, ..], _| {
        // Virtual time would jump to the next timeout while the script is compiled.
        tokio::time::resume();
        let Frame::Bulk(sha) = first.run("SCRIPT LOAD return").await else { panic!("it is not loaded") };
        let sha = String::from_utf8_lossy(&sha);
        assert_eq!(second.run(&format!("SCRIPT EXISTS {sha}")).await, Frame::Array(vec![Frame::Integer(1)]));
        assert_eq!(second.run("SCRIPT FLUSH").await, Frame::OK);
        assert!(is_error(&first.run(&format!("EVALSHA {sha} 0")).await, "NOSCRIPT"));
    });
}

/// I-335: no `EVAL` evicts a script of `SCRIPT LOAD`.
#[test]
fn evaluated_scripts_never_evict_a_loaded_one() {
    Setup::real(true).run(async |client| {
        // The first script is cached before it is loaded, and the second is evaluated afterwards.
        let mut names = Vec::new();
        client.call(eval("return 'first'", "0")).await;
        for source in ["return 'first'", "return 'second'"] {
            let load = vec!["SCRIPT".into(), "LOAD".into(), source.into()];
            let Frame::Bulk(name) = client.call(load).await else { panic!("it is not loaded") };
            names.push(name);
        }
        client.call(eval("return 'second'", "0")).await;
        for number in 0..=anser_script::CACHED_MAX {
            client.call(eval(&format!("return {number}"), "0")).await;
        }
        for (name, expected) in names.into_iter().zip(["first", "second"]) {
            assert_eq!(client.call(vec!["EVALSHA".into(), name, "0".into()]).await, Frame::bulk(expected));
        }
    });
}
