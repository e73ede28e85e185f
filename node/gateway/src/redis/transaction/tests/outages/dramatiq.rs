//! The scripts of Dramatiq's workers. Time is real, since virtual time would jump to the next timeout
//! whenever a script runs on its thread.
//!
//! I-644: a worker's enqueue continues without its client, and precedes the acknowledgement of its job. Also
//! checked by `node/gateway/src/stalls/tests.rs`.

use super::super::threads::{Fault, run_with_faults};
use super::super::{Request, eval};
use super::*;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::objection::Objection;

pub(super) const PROCESS: &str = "1b4e28ba-2fa1-41d2-883f-0016d3cca427";
const RETRY: &str = r#"{"requeue_timestamp":1}"#;
/// Like Dramatiq's script, it declares only the namespace. It returns the length of the queue.
const SCRIPT: &str = "if ARGV[1] ~= 'ack' then
    redis.call('SET', 'dramatiq:seen:' .. ARGV[9], 1)
    redis.call('RPUSH', 'dramatiq:default', ARGV[9])
end
return redis.call('LLEN', 'dramatiq:default')";
/// The time after which a worker gives up.
const WORKER_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) fn call(operation: &str, message: &str) -> Request {
    eval(SCRIPT, &format!("1 dramatiq {operation} 5 default {PROCESS} 60 60 0 99 {message}"))
}

async fn abandon_enqueue(worker: &mut Client<'_>, message: &str) {
    abandon(worker, call("enqueue", message)).await;
}

async fn abandon(worker: &mut Client<'_>, call: Request) {
    worker.run(HANDSHAKE).await;
    worker.send(call).await;
    sleep(WORKER_TIMEOUT).await;
    worker.stream.shutdown().await.unwrap();
    sleep(WORKER_TIMEOUT).await;
}

/// Runs a test in which the steps of transactions fail for `seconds`. Reads and plain writes succeed.
fn run_with_failure(failure: Failure, seconds: u64, test: impl AsyncFnOnce([Client<'_>; 4])) {
    let recovers_at = std::cell::OnceCell::new();
    let fault = move |execute: &ExecuteRequest| {
        let recovers_at = *recovers_at.get_or_init(|| Instant::now() + Duration::from_secs(seconds));
        let fails = Instant::now() < recovers_at && execute.request.new_claim().is_some();
        fails.then(|| Fault::Refusal(failure.clone()))
    };
    run_with_faults(fault, async |clients, _| {
        tokio::time::resume();
        test(clients).await;
    });
}

const OUTAGE: Failure = Failure::Unavailable { needed: 2, alive: 1 };

#[test]
fn retries_outlast_their_clients_and_precede_an_acknowledgement() {
    // A large call usually gives way to the writes that wait for it.
    let large_retry = format!("message {}{RETRY}", "x".repeat(5 << 20));
    for (failure, retry) in [(OUTAGE, RETRY), (Failure::DiskFull, RETRY), (OUTAGE, &large_retry)] {
        run_with_failure(failure, 4, async |[mut first, mut second, mut pooled, _]| {
            abandon_enqueue(&mut first, retry).await;
            abandon_enqueue(&mut second, RETRY).await;
            pooled.run(HANDSHAKE).await;
            assert_eq!(pooled.call(call("ack", "job")).await, Frame::Integer(2));
        });
    }
}

#[test]
fn enqueue_of_a_producer_ends_with_its_client() {
    run_with_failure(OUTAGE, 60, async |[mut producer, mut other, ..]| {
        abandon_enqueue(&mut producer, "new").await;
        assert!(producer.read().await.is_error());
        assert_eq!(other.call(call("ack", "job")).await, Frame::Integer(0));
    });
}

#[test]
fn later_write_waits_only_if_it_is_for_the_queue() {
    run_with_failure(OUTAGE, 4, async |[mut first, mut second, mut operator, _]| {
        abandon_enqueue(&mut first, RETRY).await;
        // It is not evaluated behind the first one, so its script has named no key yet.
        abandon_enqueue(&mut second, &format!("second {RETRY}")).await;
        assert_eq!(operator.run("SET dramatiq:seen:second 2").await, Frame::OK);
        while is_error(&operator.run("DEL dramatiq:default").await, "TRYAGAIN") {}
        assert_eq!(second.read().await, Frame::Integer(2));
    });
}

#[test]
fn fetch_outwaits_an_outage_only_with_its_client() {
    run_with_failure(OUTAGE, 5, async |[mut impatient, mut worker, ..]| {
        abandon(&mut impatient, call("fetch", "10")).await;
        assert!(impatient.read().await.is_error());
        worker.run(HANDSHAKE).await;
        assert_eq!(worker.call(call("fetch", "10")).await, Frame::Integer(1));
    });
}

#[test]
fn fetch_whose_client_has_left_takes_nothing_although_it_is_in_time() {
    run(async |consumer, _, _| {
        tokio::time::resume();
        consumer.run(HANDSHAKE).await;
        consumer.fake.is_holding.set(true);
        consumer.send(call("fetch", "10")).await;
        sleep(WORKER_TIMEOUT).await;
        consumer.stream.shutdown().await.unwrap();
        sleep(WORKER_TIMEOUT).await;
        consumer.fake.release();
        assert!(consumer.read().await.is_error());
    });
}

#[test]
fn requeue_outlasts_its_client() {
    run_with_failure(OUTAGE, 4, async |[mut worker, mut pooled, ..]| {
        abandon(&mut worker, call("requeue", "job")).await;
        pooled.run(HANDSHAKE).await;
        assert_eq!(pooled.call(call("ack", "job")).await, Frame::Integer(1));
    });
}

#[test]
fn retry_does_not_outlast_its_client_on_a_damaged_key() {
    run_with_failure(Objection::DamagedKey.into(), 60, async |[mut worker, ..]| {
        abandon_enqueue(&mut worker, RETRY).await;
        let reply = timeout(Duration::from_secs(30), worker.read()).await.unwrap();
        assert!(is_error(&reply, "NOREPLICAS"), "{reply:?}");
    });
}

#[test]
fn retry_outlasts_its_client_only_while_the_node_serves_and_has_spare_connections() {
    for (connections_max, is_decommissioned) in [(2, false), (100, true)] {
        run_with(Config { connections_max, ..fake::config() }, async |worker, _, outage| {
            tokio::time::resume();
            outage.begin(Onset::Refusal, 60);
            abandon_enqueue(worker, RETRY).await;
            if is_decommissioned {
                outage.begin_decommission();
            }
            timeout(Duration::from_secs(30), remaining_output(worker)).await.unwrap();
        });
    }
}
