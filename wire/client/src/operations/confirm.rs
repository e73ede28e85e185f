//! The background task that confirms the kept replies whose keys have had no further request.

use super::delivery::{Delivery, Subject};
use crate::options::ReplyKeeping;
use crate::transport::confirmations::RegisterName;
use crate::transport::shared::ClientCore;
use anser_model::state::register::Request;
use anser_proto::client::ClientRequest;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::DueConfirmations;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

/// Most requests in flight.
const SENDING_MAX: usize = 256;
/// The timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client that closes waits for its confirmations.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Spawns the task. It ends soon after the last clone of the client is dropped.
pub(crate) fn spawn(shared: &Arc<ClientCore>) {
    let wake = Arc::clone(&shared.confirmations.wake);
    let weak = Arc::downgrade(shared);
    tokio::spawn(async move {
        let mut sending = JoinSet::new();
        while let Some(shared) = weak.upgrade() {
            while sending.len() < SENDING_MAX
                && let Some(due) = shared.confirmations.take_due()
            {
                let in_flight = Arc::clone(&shared.confirmations.sending).try_read_owned();
                let shared = Arc::clone(&shared);
                sending.spawn(async move {
                    send(&shared, due).await;
                    drop(in_flight);
                });
            }
            let next_due = shared.confirmations.next_due().filter(|_| sending.len() < SENDING_MAX);
            drop(shared);
            tokio::select! {
                () = wake.notified() => {}
                Some(_) = sending.join_next() => {}
                () = sleep_until(next_due.unwrap_or_else(Instant::now)), if next_due.is_some() => {}
            }
        }
    });
}

/// Sends the confirmations of a client that closes. Their replies could hold up the writes of other clients.
pub(crate) async fn flush(shared: &ClientCore) {
    let queued = std::iter::from_fn(|| shared.confirmations.take_next()).take(SENDING_MAX);
    let requests: Vec<_> = queued.map(|due| send(shared, due)).collect();
    let sent = async {
        join_all(requests).await;
        drop(shared.confirmations.sending.write().await);
    };
    // The remaining replies are dropped later.
    let _sent = timeout(FLUSH_TIMEOUT, sent).await;
}

async fn send(shared: &ClientCore, due: DueConfirmations<RegisterName, ()>) {
    let (keyspace, key) = &due.key;
    let request = |_, _, _| {
        ClientRequest::Execute(Box::new(ExecuteRequest {
            keyspace: keyspace.clone(),
            key: key.clone(),
            request: Request::confirming(due.confirmations.clone()),
            read_level: None,
            write_level: None,
        }))
    };
    let subject = Subject::Linearizable { keyspace, key, is_write: true, keeping: ReplyKeeping::default() };
    if shared.execute(Delivery { subject, bytes: 0, timeout: TIMEOUT }, request).await.is_err() {
        shared.confirmations.put_back(due);
    }
}
