//! Events, maintenance windows and keyspace options in whole clusters.

use super::harness::{Cluster, WALL_MS};
use anser_model::ring::{Change, ChangeId, KeyspaceOption, Properties, Record, SetOrder};
use anser_model::{KeyspaceId, KeyspaceName};
use anser_proto::access::Sender;
use anser_proto::admin::{AdminReply, NotChanged};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::{Body, Refusal, Tick};

/// The operator `ann` requests a change, and half a second passes.
fn request(cluster: &mut Cluster, id: u64, change: Change) {
    let request = Sender::Operator("ann").attribute(ChangeId(id), change);
    let until = Tick(cluster.now_us).plus_ms(5000);
    cluster.ask_until(cluster.ids[2], id, until, Body::Admin(request));
    cluster.run_ms(500);
}

fn newest(cluster: &Cluster) -> &Record {
    cluster.decided.values().next_back().unwrap()
}

#[test]
fn events_name_the_operator_or_the_cause_and_omit_routine_steps() {
    let mut cluster = Cluster::initialized(3, 1);
    request(&mut cluster, 7, Change::Maintenance { duration_ms: 5000 });
    cluster.run_ms(7000);
    let events = &newest(&cluster).events;
    let origins: Vec<String> = events.iter().map(|event| event.origin()).collect();
    assert_eq!(origins, ["operator ann", "automatic: time elapsed"]);
    assert!(events[0].at_ms > WALL_MS && events[1].at_ms >= events[0].at_ms + 5000);
}

#[test]
fn feed_is_recorded() {
    let mut cluster = Cluster::initialized(3, 1);
    request(&mut cluster, 7, Change::Feed { name: KeyspaceName::default(), retention_ms: 5000 });
    assert_eq!(newest(&cluster).feeds.len(), 1);
}

#[test]
fn options_wait_for_the_upgrade_and_are_described_apart_from_the_record() {
    let mut cluster = Cluster::new(3, 1).at_oldest_version();
    (0..3).for_each(|n| cluster.initialize(n, 3));
    cluster.run_ms(4000);
    let option = KeyspaceOption::SetOrder(SetOrder::Timestamp);
    let set = |options| Change::Options { name: KeyspaceName::default(), options };
    // The command line asks with an empty change whether it may create a keyspace with options.
    for (id, options) in [(7, vec![option]), (8, Vec::new())] {
        request(&mut cluster, id, set(options));
        let answer = cluster.answer(id);
        assert!(
            matches!(answer, Some(AdminReply::NotChanged(NotChanged::OldMembers(old))) if old.len() == 2)
        );
    }

    cluster.meet();
    cluster.run_ms(200);
    request(&mut cluster, 9, set(Vec::new()));
    assert!(matches!(cluster.answer(9), Some(AdminReply::Changed { .. })));
    request(&mut cluster, 10, set(vec![option]));
    let event = newest(&cluster).events.last().unwrap();
    assert_eq!(event.description, "altered keyspace default set_order=timestamp");
    assert_eq!(event.origin(), "operator ann");

    cluster.restart(1);
    cluster.run_ms(1000);
    cluster.ask(cluster.ids[1], Body::Client(ClientRequest::DescribeOptions));
    let Body::ClientReply(reply) = &cluster.replies.last().unwrap().body else { panic!("no reply") };
    assert_eq!(reply.outcome, Outcome::Options(vec![(KeyspaceId(1), [option].into_iter().collect())]));
}

#[test]
fn maintenance_lasts_its_time_despite_restarts_and_wrong_clocks() {
    for clock_ms in [0, 86_400_000, -86_400_000] {
        let mut cluster = Cluster::initialized(3, 1);
        request(&mut cluster, 7, Change::Maintenance { duration_ms: 60_000 });
        cluster.run_ms(30_000);
        for n in 0..3 {
            cluster.host(n).clock_ms = clock_ms;
            cluster.restart(n);
        }
        cluster.run_ms(29_000);
        assert!(newest(&cluster).is_in_maintenance(), "clocks are off by {clock_ms} ms");
        cluster.run_ms(15_000);
        assert!(!newest(&cluster).is_in_maintenance(), "clocks are off by {clock_ms} ms");
    }
}

#[test]
fn change_right_after_the_initialization_waits_for_the_cluster_version() {
    let mut cluster = Cluster::new(3, 1).at_oldest_version();
    (0..3).for_each(|n| cluster.initialize(n, 3));
    cluster.run_ms(1500);
    let name = KeyspaceName::new("logs").unwrap();
    let change = Change::CreateKeyspace { name, properties: Properties::default() };
    request(&mut cluster, 7, change.clone());
    assert_eq!(cluster.replies.last().unwrap().body, Body::Refused(Refusal::NotServing));
    cluster.meet();
    cluster.run_ms(200);
    request(&mut cluster, 7, change);
    assert_eq!(newest(&cluster).events[0].description, "created keyspace logs");
}
