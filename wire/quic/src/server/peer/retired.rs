//! Reports a refused node of a release before 0.6.0, and tells that node which release to install.
//!
//! Those releases warn only of the rejections that they know, so they are refused with "other protocol". The
//! only free text that they log, at level `debug`, is the close reason of a connection. The advice therefore
//! travels on a connection of its own, whichever side dialled first.
//!
//! Invariant: the warning and the advice are rate-limited per address.

use crate::connection::dial::{DialTarget, dial};
use crate::connection::handshake::HelloValidator;
use crate::rejection::{CLOSE_REFUSED, upgrade_advice};
use crate::server::shared::NetworkState;
use anser_proto::Version;
use anser_proto::hello::Purpose;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Timeout of the dial that carries the advice.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the node whose main endpoint is at `address`.
pub(crate) fn report(shared: &Arc<NetworkState>, address: SocketAddr, version: Version) {
    if let Some(suppressed) = shared.retired_log.admit(address) {
        tracing::warn!(%address, suppressed, "refused an older node: {}", upgrade_advice(version));
        tokio::spawn(advise(Arc::clone(shared), address, version));
    }
}

async fn advise(shared: Arc<NetworkState>, address: SocketAddr, version: Version) {
    // Not a control connection, since the old node would count its version towards the cluster's.
    let hello = shared.hello(Purpose::Data);
    let target = DialTarget { address, expected: None, timeout: DIAL_TIMEOUT, answer_timeout: DIAL_TIMEOUT };
    let validator = HelloValidator { min_version: version, ..shared.validator() };
    match dial(&shared.main.endpoint, shared.tls().dialler.clone(), target, &hello, validator).await {
        Ok(dialled) => dialled.connection.close(CLOSE_REFUSED, upgrade_advice(version).as_bytes()),
        Err(error) => tracing::debug!(%error, "cannot advise an older node"),
    }
}
