//! A pop whose client and node stay healthy gets its job, whatever happens to the other nodes.

use super::{Gateways, LINEARIZABLE, Reply};
use anser_client::codec::Text;
use anser_client::linearizable::Transaction;
use anser_testkit::{SOON, Setup, TestNode, wait_for};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

/// Enough queues that the first node proposes for some of them, and forwards to others.
const QUEUES: usize = 6;
const JOBS_PER_QUEUE: usize = 8;
/// More than a key remembers of its recent results.
const JOB_BYTES: usize = 80_000;

fn job(queue: usize, number: usize) -> String {
    format!("{queue}/{number}") + &" ".repeat(JOB_BYTES)
}

/// Starts a cluster, and fills its queues. Returns it with all jobs.
fn start() -> (Gateways, BTreeSet<String>) {
    let gateways = Gateways::start_as(Setup { alone: true, ..Setup::default() });
    wait_for("the cluster is upgraded", SOON, || {
        gateways.cluster.nodes.iter().all(TestNode::has_newest_format)
    });
    let mut producer = gateways.connect(0, LINEARIZABLE);
    let mut jobs = BTreeSet::new();
    for queue in 0..QUEUES {
        for number in 0..JOBS_PER_QUEUE {
            let pushed = producer.call(&["RPUSH", &format!("queue{queue}"), &job(queue, number)]);
            assert_eq!(pushed.to_string(), (number + 1).to_string());
            jobs.insert(job(queue, number));
        }
    }
    (gateways, jobs)
}

/// Pauses the other nodes once some jobs are taken, until the first node has declared them dead.
fn interrupt(gateways: &Gateways, taken: &Mutex<Vec<String>>) {
    wait_for("the workers have started", SOON, || taken.lock().unwrap().len() >= QUEUES);
    let _paused = [1, 2].map(|node| gateways.cluster.nodes[node].pause());
    gateways.cluster.wait_dead(&[1, 2]);
}

fn assert_taken_once(taken: Mutex<Vec<String>>, jobs: &BTreeSet<String>) {
    let names = |jobs: Vec<&String>| jobs.iter().map(|job| job.trim_end().to_owned()).collect::<Vec<_>>();
    let mut taken = taken.into_inner().unwrap();
    taken.sort();
    assert_eq!(names(taken.iter().collect()), names(jobs.iter().collect()));
}

#[test]
fn redis_workers_get_their_large_jobs_after_an_outage_of_the_majority() {
    let (gateways, jobs) = start();
    let taken = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for queue in 0..QUEUES {
            let mut worker = gateways.connect(0, LINEARIZABLE);
            worker.stream().set_read_timeout(Some(4 * SOON)).unwrap();
            let taken = &taken;
            scope.spawn(move || {
                wait_for("the queue is drained", 4 * SOON, || {
                    match worker.run(&format!("LPOP queue{queue}")) {
                        Reply::Nil => true,
                        Reply::Bulk(job) => {
                            taken.lock().unwrap().push(String::from_utf8(job).unwrap());
                            false
                        }
                        error => {
                            assert!(!error.to_string().starts_with("-UNKNOWN"), "{error}");
                            false
                        }
                    }
                });
            });
        }
        interrupt(&gateways, &taken);
    });
    assert_taken_once(taken, &jobs);
}

#[test]
#[ignore = "runs alone"]
fn sdk_workers_get_their_large_jobs_after_the_default_timeout() {
    let (gateways, jobs) = start();
    let taken = Mutex::new(Vec::new());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let keys = runtime.block_on(gateways.cluster.client()).keyspace("db2");
    let work = async |queue: usize| {
        let list = keys.list(format!("queue{queue}"));
        loop {
            match list.pop_front().await {
                Ok(Some(job)) => taken.lock().unwrap().push(String::from_utf8(job.to_vec()).unwrap()),
                Ok(None) => break,
                Err(error) => {
                    assert!(!error.is_unknown(), "{error}");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| interrupt(&gateways, &taken));
        let workers = futures_util::future::join_all((0..QUEUES).map(work));
        runtime.block_on(async { tokio::time::timeout(8 * SOON, workers).await }).unwrap();
    });
    assert_taken_once(taken, &jobs);
}

#[test]
#[ignore = "runs alone"]
fn sdk_transactions_that_take_jobs_learn_their_verdicts_after_an_outage() {
    let (gateways, _) = start();
    let taken = Mutex::new(Vec::new());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let keys = runtime.block_on(gateways.cluster.client()).keyspace("db2").text();
    let names = |queue: usize| (0..JOBS_PER_QUEUE).map(move |number| format!("{queue}/{number}"));
    let jobs: BTreeSet<String> = (0..QUEUES).flat_map(names).collect();
    for name in &jobs {
        runtime.block_on(keys.put(name, name).send()).unwrap();
    }
    let work = async |queue: usize| {
        for name in names(queue) {
            let name = &name;
            let take = |transaction: Transaction<Text>| async move {
                let job = transaction.get(name).await?;
                transaction.delete(name).await?;
                Ok(job)
            };
            let job = loop {
                match keys.transaction(take).await {
                    Ok(job) => break job,
                    Err(error) => assert!(!error.is_unknown(), "{error}"),
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            };
            taken.lock().unwrap().extend(job);
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| interrupt(&gateways, &taken));
        let workers = futures_util::future::join_all((0..QUEUES).map(work));
        runtime.block_on(async { tokio::time::timeout(8 * SOON, workers).await }).unwrap();
    });
    assert_taken_once(taken, &jobs);
}
