//! The SDK's keyspace handles, features and examples work against a real cluster.
//!
//! The checks use different keys and share three clusters, since starting one takes longer than all of them.

mod examples;
mod features;
mod handles;
mod leases;
mod linearizable;

use anser_client::linearizable::Mode;
use anser_client::{Client, ClientBuilder};
use anser_testkit::{SOON, TestCluster, block_on};

fn builder(cluster: &TestCluster) -> ClientBuilder {
    Client::builder().profile(cluster.profile_path()).timeout(SOON)
}

#[test]
fn handles_read_and_write_typed_values_and_report_errors() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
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
fn linearizable_keyspaces_have_conditions_updates_and_leases() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.wait_healthy();
    block_on(async {
        let db = builder(&cluster).profile(cluster.dir.join("operator.toml")).connect().await.unwrap();
        let other = builder(&cluster).connect().await.unwrap();
        let keys = linearizable::create(&cluster, &db, "bank", Mode::Linearizable).await;
        let locks = linearizable::create(&cluster, &db, "locks", Mode::Linearizable).await;
        linearizable::failed_conditions_return_the_current_revision(&keys).await;
        linearizable::concurrent_updates_and_increments_each_apply_once(&keys).await;
        linearizable::commands_run_in_order_and_restores_raise_the_revision(&keys).await;
        leases::lease_has_one_holder_and_a_stable_token(&locks).await;
        leases::invalid_leases_are_refused(&locks).await;
        examples::account_is_never_overdrawn(&other).await;
        tokio::join!(
            leases::expired_holder_cannot_disturb_its_successor(&locks),
            leases::hold_renews_until_the_lease_is_removed(&locks),
            examples::leaders_take_turns_and_former_ones_are_fenced(&db, &other),
        );
        linearizable::handle_follows_a_keyspace_that_is_recreated_in_the_other_mode(&cluster, &db, &other)
            .await;
        linearizable::increments_apply_once_while_a_proposer_is_killed(&keys, &cluster).await;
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
    features::blocking_client_has_conditions_and_leases(&cluster);
    features::requests_are_traced_without_keys_or_values(&cluster);
}
