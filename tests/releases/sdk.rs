//! Programs written for each released SDK still compile and run unchanged.

use anser_client::ShownVersion;
use anser_client::ring::MemberChange;
use anser_testkit::{TestCluster, block_on};

#[path = "0.1.0/sdk.rs"]
mod release_0_1_0;
#[path = "0.2.0/sdk.rs"]
mod release_0_2_0;
#[path = "0.3.0/sdk.rs"]
mod release_0_3_0;
#[path = "0.3.0/sdk_profile.rs"]
mod release_0_3_0_profile;
#[path = "0.4.0/sdk.rs"]
mod release_0_4_0;
#[path = "0.5.0/sdk.rs"]
mod release_0_5_0;
#[path = "0.6.0/sdk.rs"]
mod release_0_6_0;

#[test]
fn programs_for_released_sdks_build_and_run() {
    let cluster = TestCluster::start();
    cluster.wait_healthy();
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.quic).collect();
    block_on(release_0_1_0::run(addresses.clone(), cluster.certs()));
    block_on(release_0_2_0::run(addresses, cluster.certs()));
}

/// On a cluster of its own, because the program for 0.2.0 changes the members.
#[test]
fn the_program_for_0_3_0_builds_and_runs() {
    let cluster = TestCluster::start();
    cluster.wait_healthy();
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.quic).collect();
    block_on(release_0_3_0::run(addresses.clone(), cluster.certs())).unwrap();
    release_0_3_0::run_blocking(addresses, cluster.certs()).unwrap();
    block_on(release_0_3_0_profile::run(&cluster.profile_path())).unwrap();
}

#[test]
fn the_program_for_0_4_0_builds_and_runs() {
    let cluster = TestCluster::start();
    cluster.wait_healthy();
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.quic).collect();
    block_on(release_0_4_0::run(addresses, cluster.certs())).unwrap();
}

#[test]
fn the_program_for_0_5_0_builds_and_runs() {
    let cluster = TestCluster::start();
    cluster.wait_healthy();
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.quic).collect();
    block_on(release_0_5_0::run(addresses, cluster.certs())).unwrap();
}

#[test]
fn the_program_for_0_6_0_builds_and_runs() {
    let cluster = TestCluster::start();
    cluster.wait_healthy();
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.quic).collect();
    block_on(release_0_6_0::run(addresses, cluster.certs())).unwrap();
}

/// Programs can reach these fields without naming their types, so the field names are released too.
const _: () = {
    let _ = |version: ShownVersion| (version.dot.actor.node.0, version.dot.actor.life.0, version.dot.counter);
    let _ = |change: MemberChange| match change {
        MemberChange::Join { member, .. } => Some((member.node.0, member.folder.0)),
        _ => None,
    };
};
