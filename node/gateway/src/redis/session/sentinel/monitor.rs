//! Watches this node and its peers, and tells Sentinel's clients when they must move.
//!
//! Invariant: a gateway without such clients checks nothing, and asks no peer.

use super::peers::{self, GatewayStatus};
use super::switches::{GatewaySurvey, MonitoredGateway, Switch, Switches};
use crate::lock::lock;
use crate::redis::session::RedisService;
use crate::redis::session::events::{MASTER_DOWN, SWITCH_MASTER};
use crate::store::{DELAY_WAIT_MAX, NodeHealth, Store};
use futures_util::StreamExt;
use std::rc::Rc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Clients are sent away after this many failed checks in a row. The restart of an actor takes less.
const FAILED_CHECKS_MIN: u32 = 2;

/// Runs on the first thread, until the task is aborted.
pub(crate) async fn run(service: Rc<RedisService>) {
    let RedisService { store, clients, pubsub, sentinel, .. } = &*service;
    let mut failed_checks: u32 = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let has_failed = sentinel.is_used.load(SeqCst) && store.standing() == NodeHealth::Failing;
        failed_checks = if has_failed { failed_checks.saturating_add(1) } else { 0 };
        let is_failing = failed_checks >= FAILED_CHECKS_MIN;
        let was_failing = sentinel.is_failing.swap(is_failing, SeqCst);
        sentinel.has_failed_for_long.store(CHECK_INTERVAL * failed_checks >= DELAY_WAIT_MAX, SeqCst);
        if is_failing && !was_failing {
            tracing::warn!("this node cannot serve; closing the connections of Sentinel's clients");
        }
        // A connection that has stayed for the sake of a job may have to move by now.
        if is_failing {
            clients.wake_all();
        }
        if !pubsub.awaits_switches() {
            continue;
        }
        let name = &store.config().sentinel.name;
        let survey = survey(store).await;
        let switches = lock(&sentinel.switches).update(&survey);
        for Switch { from, to } in switches {
            let lost = format!("{name} {} {}", from.host, from.port);
            pubsub.announce(MASTER_DOWN, format!("master {lost}"), &service);
            pubsub.announce(SWITCH_MASTER, format!("{lost} {} {}", to.host, to.port), &service);
        }
    }
}

/// Finds the ready gateways before the first subscription to `+switch-master` is confirmed, so that no later
/// loss goes unannounced.
pub(crate) async fn prepare_switches(service: &RedisService) {
    if !service.pubsub.awaits_switches() {
        *lock(&service.sentinel.switches) = Switches::default();
        let survey = survey(&service.store).await;
        lock(&service.sentinel.switches).update(&survey);
    }
}

async fn survey(store: &Store) -> GatewaySurvey {
    // The clients of a data centre with one node have their other Sentinels elsewhere.
    let watched = if store.local_members().is_empty() { store.peers() } else { peers::local(store) };
    let answers =
        peers::describe(store, watched).map(|(peer, answer)| (MonitoredGateway::Peer(peer), answer));
    let mut survey: GatewaySurvey = answers.collect().await;
    let address = store.config().sentinel.address.clone();
    survey.insert(
        MonitoredGateway::Own,
        Some(GatewayStatus { address, is_ready: store.standing() == NodeHealth::Ready }),
    );
    survey
}
