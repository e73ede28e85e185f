//! Clock skew detection and correction in small clusters.

use super::harness::Cluster;

const HOUR_MS: i64 = 3_600_000;

/// The error of each node's corrected clock, in milliseconds.
fn off_ms(cluster: &Cluster) -> Vec<i64> {
    cluster.ids.iter().map(|id| cluster.hosts[id].clock_ms + cluster.hosts[id].clocks.correction_ms).collect()
}

fn set_clock_error(cluster: &mut Cluster, n: usize, clock_ms: i64) {
    let node = cluster.ids[n];
    cluster.hosts.get_mut(&node).unwrap().clock_ms = clock_ms;
}

#[test]
fn skewed_clock_follows_the_majority_until_it_is_fixed() {
    let mut cluster = Cluster::initialized(3, 1);
    cluster.meet();
    for clock_ms in [HOUR_MS, -HOUR_MS, 5000] {
        set_clock_error(&mut cluster, 1, clock_ms);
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
        set_clock_error(&mut cluster, 1, 0);
        cluster.run_ms(6000);
        assert!(
            cluster
                .hosts
                .values()
                .all(|host| host.clocks.correction_ms == 0 && host.clocks.ahead_ms.is_empty())
        );
    }
}

#[test]
fn two_disagreeing_nodes_keep_their_clocks_and_report_the_skew() {
    let mut cluster = Cluster::initialized(2, 1);
    cluster.meet();
    set_clock_error(&mut cluster, 1, HOUR_MS);
    cluster.run_ms(12_000);
    assert_eq!(off_ms(&cluster), [0, HOUR_MS]);
    assert!(cluster.hosts.values().all(|host| !host.clocks.agreed && host.clocks.ahead_ms.len() == 1));
}

#[test]
fn small_skew_and_a_slow_network_cause_no_correction() {
    let mut cluster = Cluster::initialized(5, 1);
    cluster.meet();
    (cluster.loss_percent, cluster.delay_us_max) = (10, 900_000);
    for (n, clock_ms) in [(0, 450), (1, -450), (2, 90), (3, -300)] {
        set_clock_error(&mut cluster, n, clock_ms);
    }
    for _ in 0..60 {
        cluster.run_ms(1000);
        assert!(cluster.hosts.values().all(|host| host.clocks.correction_ms == 0));
    }
}
