//! The SDK, the command line and the bulk commands handle counters and collections in both keyspace modes.
//!
//! The checks use different keys and share one cluster, since starting one takes longer than most of them.

mod command_line;
mod copies;
mod handles;
#[expect(dead_code)]
#[path = "../../../wire/client/examples/leaderboard.rs"]
mod leaderboard;

use anser_client::Client;
use anser_testkit::{CommandOutput, SOON, TestCluster, block_on};

/// An available keyspace and a linearizable one.
const KEYSPACES: [&str; 2] = ["default", "strict"];

/// Runs a client command, with a timeout that suits a busy machine.
fn anser(cluster: &TestCluster, line: &str) -> CommandOutput {
    let mut words: Vec<&str> = line.split(' ').collect();
    let options = words.iter().position(|word| *word == "--").unwrap_or(words.len());
    words.splice(options..options, ["--timeout", "30s"]);
    cluster.anser(&words)
}

/// Creates keyspaces, each from its name and options, and waits until every node knows them.
fn create(cluster: &TestCluster, keyspaces: &[&str]) {
    for keyspace in keyspaces {
        cluster
            .anser(&Vec::from_iter(["keyspace", "create"].into_iter().chain(keyspace.split(' '))))
            .exits(0);
    }
    cluster.wait_ring_known();
}

async fn connect(cluster: &TestCluster) -> Client {
    Client::builder().profile(cluster.profile_path()).timeout(SOON).connect().await.unwrap()
}

#[test]
fn typed_values_are_served_and_copied_in_both_modes() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.wait_healthy();
    create(&cluster, &["strict --mode linearizable", "guarded --blind reject"]);
    for keyspace in KEYSPACES {
        command_line::commands_print_their_results(&cluster, keyspace);
    }
    command_line::bad_input_is_refused(&cluster);
    copies::exports_and_backups_keep_types(&cluster);
    block_on(async {
        let db = connect(&cluster).await;
        let other = connect(&cluster).await;
        for keys in KEYSPACES.map(|name| db.keyspace(name)) {
            handles::each_type_has_its_operations(&keys).await;
            handles::expiry_is_set_in_the_same_step(&keys).await;
            handles::wrong_types_and_limits_change_nothing(&keys).await;
        }
        handles::siblings_replace_a_collection(&db.keyspace("default")).await;
        let best = vec![("ada".to_owned(), 15.0), ("grace".to_owned(), 12.5)];
        assert_eq!(leaderboard::play(&db, &other).await.unwrap(), (6, best));
        handles::increments_apply_at_most_once_while_a_node_is_killed(&db, &cluster).await;
    });
}
