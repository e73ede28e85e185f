//! Tells the user on stderr when another data centre starts or stops to serve a command, and when the
//! cluster lacks the profile's own.

use crate::output;
use anser_client::{Client, ClientEvent, ClientEvents};
use futures_util::FutureExt;
use tokio::task::unconstrained;

/// The failover events of one client.
pub struct FailoverWarnings(ClientEvents);

impl FailoverWarnings {
    /// Subscribes to the events. A client fails over only in a request, so none is missed before the first.
    pub fn of(client: &Client) -> FailoverWarnings {
        FailoverWarnings(client.events())
    }

    /// Runs `work`, and prints each event as it happens.
    pub async fn during<T>(&mut self, mut work: impl Future<Output = T> + Unpin) -> T {
        let result = loop {
            tokio::select! {
                biased;
                Some(event) = self.0.recv() => print(event),
                result = &mut work => break result,
            }
        };
        // The last request may have failed over. Tokio's budget must not hide its event.
        while let Some(Some(event)) = unconstrained(self.0.recv()).now_or_never() {
            print(event);
        }
        result
    }
}

fn print(event: ClientEvent) {
    match event {
        ClientEvent::FailedOver { from, to } => output::note(&format!(
            "warning: data centre {from} is unavailable, so {to} serves this command; at local levels, each \
             may miss the other's writes until they have caught up; `site_failover = false` in the profile \
             makes such requests fail instead"
        )),
        ClientEvent::Returned { to, .. } => {
            output::note(&format!("data centre {to} has caught up, and serves this command again"));
        }
        ClientEvent::UnknownDataCentre { .. } => output::note(&format!("warning: {event}")),
        _ => {}
    }
}
