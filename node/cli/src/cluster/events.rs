//! `anser cluster events`: lists the latest changes of the cluster, each with its requester or cause.

use crate::failure::Failure;
use crate::ring_error::explain;
use crate::{ClientArgs, output};
use anser_client::{Client, HostProfile};
use anser_model::ring::ClusterEvent;
use serde::Serialize;

/// Arguments of `anser cluster events`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Needs an operator's profile. The newest event is last. The cluster keeps about 200 changes by operators,
and 100 others; the nodes' logs have the older ones.

Examples:
  anser cluster events
  anser cluster events --json | jq '.events[] | select(.kind == \"keyspace\")'")]
pub struct EventsArgs {
    #[command(flatten)]
    client: ClientArgs,
}

/// The result, as printed with `--json`.
#[derive(Debug, Serialize)]
struct EventsJson<'a> {
    events: Vec<EventJson<'a>>,
}

#[derive(Debug, Serialize)]
struct EventJson<'a> {
    time: String,
    ring_version: u64,
    kind: &'static str,
    /// `None` for an automatic change.
    requester: Option<RequesterJson<'a>>,
    /// `None` for a requested change.
    cause: Option<&'static str>,
    description: &'a str,
}

#[derive(Debug, Serialize)]
struct RequesterJson<'a> {
    kind: &'static str,
    name: &'a str,
}

impl EventsArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let read =
            async |client: &Client, _: &HostProfile| explain(client, client.cluster_events().await).await;
        let events =
            self.client.run_as_operator(read).await.map_err(|failure| failure.at("cluster events"))?;
        if self.client.json {
            return output::json(&EventsJson { events: events.iter().map(event_json).collect() });
        }
        if events.is_empty() {
            return output::line("no events yet");
        }
        let rows = events.iter().map(|event| {
            [
                output::utc(event.at_ms / 1000),
                event.ring_version.0.to_string(),
                event.origin(),
                event.description.clone(),
            ]
        });
        output::line(&output::table(&["TIME", "RING", "BY", "CHANGE"], rows))
    }
}

fn event_json(event: &ClusterEvent) -> EventJson<'_> {
    let requester = event.requester.as_ref();
    EventJson {
        time: output::utc(event.at_ms / 1000),
        ring_version: event.ring_version.0,
        kind: event.kind.name(),
        requester: requester
            .map(|requester| RequesterJson { kind: requester.kind(), name: requester.name() }),
        cause: event.cause(),
        description: &event.description,
    }
}
