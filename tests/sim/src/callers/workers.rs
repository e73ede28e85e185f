//! The requests of a gateway's clients on job queues. A client stays connected for as long as its pop is in
//! doubt, unless its intent says otherwise.

use super::requests::{Asking, Wiring, join_all, send};
use crate::oracle::job_queues::{QueueEnding, QueueIntent};
use anser_model::Key;
use anser_proto::drivers::transaction::Part;
use std::cell::RefCell;
use std::time::Duration;

/// Runs stages of requests in order, and the requests of each stage concurrently. `keys` names the queues.
pub(super) async fn work(wiring: &RefCell<Wiring>, keys: &[Key], stages: Vec<Vec<QueueIntent>>) {
    for stage in stages {
        join_all(stage.into_iter().map(|intent| run(wiring, keys[intent.queue].clone(), intent))).await;
    }
}

async fn run(wiring: &RefCell<Wiring>, key: Key, intent: QueueIntent) {
    let QueueIntent { queue, command, timeout_us, is_move, is_abandoned, lost_replies, .. } = intent;
    let began = wiring.borrow().at;
    let asking = Asking { has_client: !is_abandoned, is_move, lost_replies };
    let part = Part { key, commands: vec![command] };
    let sent = send(wiring, part, Duration::from_micros(timeout_us), asking).await;
    let mut wiring = wiring.borrow_mut();
    let asks_until = (sent.is_kept && asking.has_client && wiring.is_member).then_some(u64::MAX);
    wiring.refused_rids.extend(sent.refused_rids);
    wiring.endings.push(QueueEnding { queue, rid: sent.rid, began, asks_until, result: sent.result });
}
