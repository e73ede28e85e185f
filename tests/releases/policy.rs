//! The current build keeps the join policy of a saved cluster. `save_policy.sh` created the fixtures.

use crate::data::restore_saved;
use anser_testkit::Setup;
use serde_json::json;

#[test]
fn saved_join_policy_is_kept() {
    for archive in crate::of_releases("policy.tar.gz") {
        let mut cluster = restore_saved(&archive, Setup { words: &["--nodes", "1"], ..Setup::default() });
        cluster.run_dev();
        let policies = &cluster.cli("cluster auto-join --json").exits(0).json()["auto_join"];
        assert_eq!(*policies, json!({ "dc1": { "names": "auto-*", "max_nodes": 12 } }));
    }
}
