//! The SDK's keyspace handles, features and examples work against a real cluster.
//!
//! The checks use different keys and share two clusters, since starting one takes longer than all of them.

mod examples;
mod features;
mod handles;

use crate::harness::{SOON, Setup, TestCluster, block_on};
use anser_client::{Client, ClientBuilder};

fn builder(cluster: &TestCluster) -> ClientBuilder {
    Client::builder().profile(cluster.profile_path()).timeout(SOON)
}

#[test]
fn handles_read_and_write_typed_values_and_report_errors() {
    let cluster = TestCluster::start_as(Setup { words: &["--no-restart"], ..Setup::default() });
    cluster.wait_healthy();
    block_on(async {
        let db = builder(&cluster).connect().await.unwrap();
        handles::values_round_trip_in_each_codec(&db, &cluster).await;
        handles::wrong_type_is_an_error_and_changes_nothing(&db).await;
        handles::bad_input_is_a_final_error_of_the_call(&db).await;
        handles::conflict_is_an_error_or_resolved(&db).await;
        handles::concurrent_updates_lose_nothing(&db).await;
        handles::update_keeps_the_expiry_time(&db).await;
        handles::update_with_creates_and_deletes(&db).await;
        handles::many_keys_have_a_result_each(&db).await;
        handles::missed_level_is_retryable_once_nothing_is_attempted(&db, &cluster).await;
    });
}

#[test]
fn examples_and_features_work() {
    let cluster = TestCluster::start();
    cluster.wait_healthy();
    block_on(async {
        let db = builder(&cluster).connect().await.unwrap();
        examples::cart_keeps_the_changes_of_both_devices(&db, &builder(&cluster).connect().await.unwrap())
            .await;
        examples::logins_end_by_logout_or_expiry(&db).await;
        examples::web_service_stores_users(&db).await;
    });
    features::blocking_client_serves_several_threads(&cluster);
    features::requests_are_traced_without_keys_or_values(&cluster);
}
