//! Checks of the SDK's Cargo features, `blocking` and `tracing`.

use super::builder;
use anser_client::linearizable::Mode;
use anser_testkit::{SOON, TestCluster, wait_for};
use std::fs::{self, File};
use tracing_subscriber::fmt::format::FmtSpan;
use tracing_subscriber::layer::SubscriberExt;

/// The number of blocking clients' threads in this process. No other test starts one.
fn client_threads() -> usize {
    let names = fs::read_dir("/proc/self/task").unwrap().flatten().map(|task| task.path().join("comm"));
    names.filter(|name| fs::read_to_string(name).is_ok_and(|name| name == "anser-client\n")).count()
}

pub fn blocking_client_serves_several_threads(cluster: &TestCluster) {
    let db = builder(cluster).connect_blocking().unwrap();
    assert_eq!(db.wait(db.keyspaces()).unwrap().len(), 1);
    let numbers = db.keyspace("default").json::<u32>();
    drop(db);
    std::thread::scope(|scope| {
        for key in ["t1", "t2", "t3"] {
            let numbers = &numbers;
            scope.spawn(move || {
                numbers.put(key, 1).wait().unwrap();
                numbers.update(key, |number| *number += 1).wait().unwrap();
            });
        }
    });
    numbers.delete("t3").wait().unwrap();
    let found: Vec<_> = numbers.get_many(["t1", "t2", "t3"]).wait().into_iter().map(Result::unwrap).collect();
    assert_eq!(found, [Some(2), Some(2), None]);
    assert_eq!(numbers.counter("t1").add(3).wait().unwrap(), 5);
    assert_eq!(numbers.delete_prefix("t2").wait().unwrap(), 1);
    if cfg!(target_os = "linux") {
        assert_eq!(client_threads(), 1);
        drop(numbers);
        wait_for("the client's thread has ended", SOON, || client_threads() == 0);
    }
}

pub fn blocking_client_has_conditions_and_leases(cluster: &TestCluster) {
    let db = builder(cluster).profile(cluster.dir.join("operator.toml")).connect_blocking().unwrap();
    let keys = db.wait(super::linearizable::create(cluster, &db, "locks", Mode::Linearizable));
    let revision = keys.put("n", "1").if_absent().wait().unwrap().revision;
    assert_eq!(keys.put("n", "2").if_absent().wait().unwrap_err().current_revision(), revision);
    assert_eq!(db.wait(keys.increment("n", 2)).unwrap(), 3);
    let mut lease = db.wait(keys.lease("job", SOON).acquire(SOON)).unwrap();
    db.wait(lease.renew()).unwrap();
    db.wait(lease.release()).unwrap();
    assert_eq!(keys.get("job").wait().unwrap(), None);
}

pub fn requests_are_traced_without_keys_or_values(cluster: &TestCluster) {
    let path = cluster.scratch().join("trace.log");
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::DEBUG)
        .with_span_events(FmtSpan::CLOSE)
        .with_writer(File::create(&path).unwrap())
        .finish();
    // Global, and not for this thread only: other tests' threads could then cache the spans as disabled.
    let filter = tracing_subscriber::filter::dynamic_filter_fn({
        let thread = std::thread::current().id();
        move |metadata, _| metadata.target() == "anser_client" && std::thread::current().id() == thread
    });
    tracing::subscriber::set_global_default(subscriber.with(filter)).unwrap();
    let db = builder(cluster).connect_blocking().unwrap();
    db.keyspace("default").put("secret-key", "secret-value").wait().unwrap();
    db.keyspace("default").get("secret-key").wait().unwrap();
    db.keyspace("nowhere").delete("secret-key").wait().unwrap_err();
    let log = fs::read_to_string(path).unwrap();
    for expected in [
        r#"request{op="put" keyspace="default" outcome="ok"}"#,
        r#"request{op="get" keyspace="default" outcome="ok"}"#,
        r#"request{op="delete" keyspace="nowhere"}: anser_client: attempt failed node=127.0.0.1:"#,
        r#"request{op="delete" keyspace="nowhere" outcome="failed"}"#,
    ] {
        assert!(log.contains(expected), "{expected} is missing from:\n{log}");
    }
    assert!(!log.contains("secret"), "{log}");
}
