//! By default, a block that cannot be a transaction runs per key, and the operator learns of that.

use super::exec;
use crate::redis::{AVAILABLE, Gateways, LINEARIZABLE, PATIENT, Reply};
use anser_testkit::Setup;

#[test]
#[ignore = "writes much data"]
fn block_that_cannot_be_a_transaction_runs_per_key_and_is_reported() {
    // The block reaches its read limit only if the reads of the large values end in time.
    let gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], alone: true, ..PATIENT });
    let node = &gateways.cluster.nodes[0];
    let fallbacks = || node.metric("anser_redis_multi_fallbacks_total", &[]);
    let connection = &mut gateways.connect(0, LINEARIZABLE);
    assert_eq!(exec(connection, &["INCR a", "INCR b"]), "[1, 1]");
    assert_eq!(exec(connection, &["INCR a", "DBSIZE"]), "[2, 2]");
    assert_eq!(exec(&mut gateways.connect(0, AVAILABLE), &["INCR a", "INCR b"]), "[1, 1]");
    assert_eq!(fallbacks(), 0.0);

    gateways.cluster.anser(&["access", "grant", "default", "db2", "read"]).exits(0);
    assert_eq!(exec(connection, &["GET a", "GET b"]), r#"["2", "1"]"#);
    assert!(matches!(exec(connection, &["GET a", "INCR b"]), Reply::Error(_)));
    gateways.cluster.anser(&["access", "grant", "default", "db2", "write"]).exits(0);

    assert_eq!(exec(connection, &["INCR a", "INCR b", "DBSIZE"]), "[3, 2, 2]");
    let absent: String = (0..4096).map(|key| format!(" absent{key}")).collect();
    assert_eq!(exec(connection, &["INCR a", &format!("EXISTS{absent}")]), "[4, 0]");
    for key in 0..5 {
        connection.expect(&format!("SETRANGE large{key} 14999999 x"), "15000000");
    }
    assert_eq!(exec(connection, &["INCR a", "EXISTS large0 large1 large2 large3 large4"]), "[5, 5]");

    assert_eq!(fallbacks(), 4.0);
    let log = node.log();
    for reason in ["commands", "size", "read_limit", "read_grant"] {
        assert_eq!(node.metric("anser_redis_multi_fallbacks_total", &[("reason", reason)]), 1.0, "{reason}");
        let is_logged = |line: &str| line.contains("atomic only per key") && line.contains(reason);
        assert!(log.lines().any(is_logged), "{reason}: {log}");
    }
}
