//! Clock skew detection and correction in small clusters.

use super::harness::Cluster;

const HOUR_MS: i64 = 3_600_000;

/// The error of each node's corrected clock, in milliseconds.
fn off_ms(cluster: &Cluster) -> Vec<i64> {
    cluster.ids.iter().map(|id| cluster.hosts[id].corrected_error_ms(cluster.now_us)).collect()
}

/// Runs the cluster, and checks throughout that every corrected clock is right.
fn assert_time_stays_right(cluster: &mut Cluster, ms: u64) {
    for _ in 0..ms / 50 {
        let off_ms = off_ms(cluster);
        assert!(off_ms.iter().all(|off_ms| off_ms.abs() < 100), "{off_ms:?}");
        cluster.run_ms(50);
    }
}

fn running_cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::initialized(nodes, 1);
    cluster.meet();
    cluster.run_ms(1000);
    cluster
}

#[test]
fn glitch_never_reaches_the_wall_clock() {
    for nodes in [1, 2, 3, 5] {
        let mut cluster = running_cluster(nodes);
        for clock_ms in [HOUR_MS, 0, -HOUR_MS, 0, 700, 0, -3000, HOUR_MS, 0] {
            cluster.host(0).clock_ms = clock_ms;
            assert_time_stays_right(&mut cluster, 3000);
        }
        let clocks = &cluster.hosts[&cluster.ids[0]].clocks;
        assert_eq!((clocks.correction.offset_ms, clocks.jumped_at), (0, None), "{nodes} nodes");
    }
}

#[test]
fn one_right_clock_outweighs_jumps_that_have_no_majority() {
    let mut cluster = running_cluster(3);
    cluster.host(0).clock_ms = HOUR_MS;
    cluster.host(1).clock_ms = -HOUR_MS;
    assert_time_stays_right(&mut cluster, 30_000);
}

#[test]
fn clocks_that_are_set_together_take_effect_at_once() {
    for nodes in [2, 3, 5] {
        let mut cluster = running_cluster(nodes);
        for clock_ms in [HOUR_MS, -HOUR_MS] {
            (0..nodes).for_each(|n| cluster.host(n).clock_ms = clock_ms);
            cluster.run_ms(600);
            assert_eq!(off_ms(&cluster), vec![clock_ms; nodes]);
        }
    }
}

#[test]
fn single_node_follows_a_lasting_jump() {
    let mut cluster = running_cluster(1);
    cluster.host(0).clock_ms = -HOUR_MS;
    assert_time_stays_right(&mut cluster, 9000);
    cluster.run_ms(2000);
    assert_eq!(off_ms(&cluster), [-HOUR_MS]);
}

#[test]
fn drift_does_not_add_up_to_a_jump() {
    let mut cluster = running_cluster(1);
    for clock_ms in (0..2000).step_by(80) {
        cluster.host(0).clock_ms = clock_ms;
        cluster.run_ms(1000);
        assert_eq!(off_ms(&cluster), [clock_ms]);
    }
}

#[test]
fn node_that_starts_with_a_wrong_clock_adopts_the_time_of_the_majority() {
    let mut cluster = Cluster::new(3, 1);
    cluster.host(0).clock_ms = HOUR_MS;
    cluster.run_ms(50);
    (0..3).for_each(|n| cluster.initialize(n, 3));
    cluster.run_ms(3000);
    cluster.meet();
    cluster.run_ms(2000);
    assert_time_stays_right(&mut cluster, 1000);
    cluster.host(0).clock_ms = 0;
    assert_time_stays_right(&mut cluster, 3000);
}

#[test]
fn skewed_clock_follows_the_majority_until_it_is_fixed() {
    let mut cluster = Cluster::initialized(3, 1);
    cluster.meet();
    for clock_ms in [HOUR_MS, -HOUR_MS, 5000] {
        cluster.host(1).clock_ms = clock_ms;
        assert!(cluster.run_until(4000, |cluster| off_ms(cluster).iter().all(|off_ms| off_ms.abs() < 100)));
        cluster.run_ms(5000);
        let off = cluster.ids[1];
        for host in cluster.hosts.values() {
            let ahead: Vec<_> = host.clocks.ahead_ms.iter().collect();
            assert!(
                matches!(ahead[..], [(node, ms)] if *node == off && (ms - clock_ms).abs() < 300),
                "{ahead:?}"
            );
        }
        cluster.host(1).clock_ms = 0;
        cluster.run_ms(6000);
        assert!(
            cluster
                .hosts
                .values()
                .all(|host| host.clocks.correction.offset_ms == 0 && host.clocks.ahead_ms.is_empty())
        );
    }
}

#[test]
fn two_disagreeing_nodes_keep_their_time_and_report_the_skew() {
    let mut cluster = running_cluster(2);
    cluster.host(1).clock_ms = HOUR_MS;
    assert_time_stays_right(&mut cluster, 15_000);
    assert!(cluster.hosts.values().all(|host| !host.clocks.agreed && host.clocks.ahead_ms.len() == 1));
}

#[test]
fn small_skew_and_a_slow_network_cause_no_correction() {
    let mut cluster = Cluster::initialized(5, 1);
    cluster.meet();
    cluster.loss_percent = 10;
    cluster.delay_us_max = 900_000;
    for (n, clock_ms) in [(0, 450), (1, -450), (2, 90), (3, -300)] {
        cluster.host(n).clock_ms = clock_ms;
    }
    for _ in 0..60 {
        cluster.run_ms(1000);
        assert!(cluster.hosts.values().all(|host| host.clocks.correction.offset_ms == 0));
    }
}

/// The error of a node's confirmed time in whole minutes, if it has one.
fn confirmed_off_minutes(cluster: &Cluster, n: usize, true_base_ms: i64) -> Option<i64> {
    let base_ms = cluster.hosts[&cluster.ids[n]].clocks.confirmed_base_ms?;
    Some((base_ms - true_base_ms + 30_000).div_euclid(60_000))
}

#[test]
fn isolated_node_follows_a_jump_but_its_confirmed_time_does_not() {
    let mut cluster = running_cluster(3);
    cluster.run_ms(2000);
    let true_base_ms = cluster.host(0).clocks.correction.base_ms.unwrap();
    cluster.stop(cluster.ids[1]);
    cluster.stop(cluster.ids[2]);
    cluster.host(0).clock_ms = HOUR_MS;
    cluster.run_ms(15_000);
    assert_eq!(off_ms(&cluster)[0], HOUR_MS);
    assert_eq!(confirmed_off_minutes(&cluster, 0, true_base_ms), Some(0));
}

#[test]
fn minority_confirms_its_slowest_clock_after_a_delay() {
    let mut cluster = running_cluster(5);
    cluster.run_ms(5000);
    let true_base_ms = cluster.host(0).clocks.correction.base_ms.unwrap();
    (2..5).for_each(|n| cluster.stop(cluster.ids[n]));
    cluster.host(0).clock_ms = 2 * HOUR_MS;
    cluster.host(1).clock_ms = HOUR_MS;
    cluster.restart(0);
    cluster.run_ms(100);
    cluster.meet();
    cluster.run_ms(4000);
    assert_eq!(confirmed_off_minutes(&cluster, 0, true_base_ms), None);
    cluster.run_ms(30_000);
    assert_eq!(confirmed_off_minutes(&cluster, 0, true_base_ms), Some(60));
}

#[test]
fn sole_member_confirms_its_own_time() {
    let mut cluster = running_cluster(1);
    let clocks = &cluster.host(0).clocks;
    assert!(clocks.confirmed_base_ms.is_some() && clocks.confirmed_base_ms == clocks.correction.base_ms);
}
