//! Takes up other credentials of the same node while it runs: new connections show and believe them at once, and those that are up give way
//! to new ones, one after the other.
//!
//! Keeps: nothing that is said gets lost. A connection between nodes ends once the next one is up, so it stays where the other end does not
//! believe the new certificate; a session ends when it has nothing under way, and its client connects again. Deliberately absent: when
//! files have changed, which the node looks after; closing connections from a removed CA (`revalidation`).

use crate::config::BindError;
use crate::credentials::Credentials;
use crate::link::Link;
use crate::node_dial;
use crate::peer::Peer;
use crate::shared::Shared;
use crate::trust::Trust;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// All connections between nodes are replaced within about so long, but with no longer pauses than this.
const REPLACE_WITHIN: Duration = Duration::from_secs(120);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Those that could not be are tried again after so long.
const AGAIN: Duration = Duration::from_secs(60);
/// Between the ends of two sessions: their clients come back at once.
const SESSIONS_PAUSE: Duration = Duration::from_millis(10);

/// Goes by other credentials from now on. Nothing changes if they are another node's or cluster's, or can't be used.
pub(crate) fn renew(shared: &Arc<Shared>, credentials: Credentials) -> Result<(), BindError> {
    if credentials.identity().cluster != shared.cluster_name {
        return Err(BindError::NotThisNode("it is of another cluster"));
    }
    let trust = Arc::new(Trust::new(credentials, shared.me)?);
    let server = trust.acceptor()?;
    if shared.is_closing() {
        return Ok(());
    }
    for half in [&shared.main, &shared.bulk] {
        half.endpoint.set_server_config(Some(server.clone()));
    }
    shared.set_trust(Arc::clone(&trust));
    shared.main.runtime.spawn(end_sessions(Arc::clone(shared)));
    shared.main.runtime.spawn(replace_links(Arc::clone(shared), trust));
    Ok(())
}

async fn end_sessions(shared: Arc<Shared>) {
    for session in shared.sessions.all() {
        session.retire();
        sleep(SESSIONS_PAUSE).await;
    }
}

/// Replaces the connections to nodes that were made by other credentials, until there are none.
async fn replace_links(shared: Arc<Shared>, trust: Arc<Trust>) {
    let renewed = Instant::now();
    let is_old = |link: &Link| link.kept().is_some_and(|kept| kept.since < renewed);
    loop {
        let peers = shared.all_peers();
        let links = peers.iter().flat_map(|peer| peer.links().map(|link| (peer, link)));
        let old: Vec<(&Arc<Peer>, &Arc<Link>)> = links.filter(|(_, link)| is_old(link)).collect();
        let Some(pause) = REPLACE_WITHIN.checked_div(u32::try_from(old.len()).unwrap_or(u32::MAX)) else {
            return;
        };
        for (peer, link) in old {
            sleep(pause.min(PAUSE_MAX)).await;
            // Others may have been taken up since, and see to it.
            if shared.is_closing() || !Arc::ptr_eq(&trust, &shared.trust()) {
                return;
            }
            if is_old(link) {
                node_dial::replace(&shared, peer, link).await;
            }
        }
        if peers.iter().all(|peer| peer.links().into_iter().all(|link| !is_old(link))) {
            return;
        }
        sleep(AGAIN).await;
    }
}
