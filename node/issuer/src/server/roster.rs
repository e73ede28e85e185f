//! Asks the cluster for its members, as a client with a certificate that the issuer signs for itself.
//!
//! Invariant: requests share one survey at a time, and its result is reused briefly, so they cannot flood the
//! cluster. The answer with the newest ring counts, since a seed may have missed a removal.

use super::contacts::Contacts;
use crate::files::{self, off_thread};
use crate::protocol::Refusal;
use anser_model::NodeId;
use anser_proto::client::{ClientReply, ClientRequest, ClusterReply, Outcome};
use anser_proto::{Body, Role};
use anser_quic::{ClientEndpoint, Credentials, HostPort, Kind, LogLimiter, PemPair, issue};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

/// The client name under which the issuer connects.
pub const CLIENT_NAME: &str = "certs-serve";
/// The most addresses of seeds that are asked.
const ADDRESSES_MAX: usize = 64;
/// The time limit for each of a DNS lookup, a connection and an answer.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// After the first answer, the other seeds get this long. Some of them are usually gone.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the result of a survey is reused.
const REUSE_FOR: Duration = Duration::from_secs(2);
/// The pause between two surveys for the contacts. Every machine may be replaced between two renewals.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Roster {
    seeds: Vec<HostPort>,
    latest: Mutex<Option<Survey>>,
    contacts: Mutex<Contacts>,
    contacts_file: PathBuf,
    save_failures: LogLimiter<()>,
}

struct Survey {
    finished: Instant,
    /// `None` if no node answered.
    cluster: Option<ClusterReply>,
}

impl Roster {
    pub(super) fn new(seeds: Vec<HostPort>, contacts_file: PathBuf) -> Roster {
        let saved = files::read(&contacts_file).unwrap_or_default();
        let contacts = Contacts::restore(&saved, seeds.iter().map(ToString::to_string).collect());
        Roster {
            seeds,
            latest: Mutex::new(None),
            contacts: Mutex::new(contacts),
            contacts_file,
            save_failures: LogLimiter::default(),
        }
    }

    /// Keeps the contacts current until the future is dropped.
    pub(super) async fn follow_members(&self, ca: &PemPair, cluster: &str) {
        loop {
            if let Some(credentials) = credentials(ca, cluster) {
                self.survey(credentials).await;
            }
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    /// The name of the member with this key.
    pub(super) async fn name_of(&self, node: NodeId, ca: &PemPair, cluster: &str) -> Result<String, Refusal> {
        let mut latest = self.latest.lock().await;
        if latest.as_ref().is_none_or(|survey| survey.finished.elapsed() > REUSE_FOR) {
            let cluster = self.survey(credentials(ca, cluster).ok_or(Refusal::Failed)?).await;
            *latest = Some(Survey { finished: Instant::now(), cluster });
        }
        let cluster = latest.as_ref().and_then(|survey| survey.cluster.as_ref());
        let mut members = cluster.ok_or(Refusal::ClusterUnreachable)?.members.iter();
        let member = members.find(|member| member.node == node).ok_or(Refusal::NotMember)?;
        Ok(member.name.to_string())
    }

    async fn survey(&self, credentials: Credentials) -> Option<ClusterReply> {
        let mut lookups = JoinSet::new();
        for seed in self.seeds.iter().take(ADDRESSES_MAX) {
            let seed = seed.clone();
            lookups.spawn(async move { seed.resolve(STEP_TIMEOUT).await.unwrap_or_default() });
        }
        let endpoint = ClientEndpoint::new(credentials);
        let mut requests = JoinSet::new();
        for address in lookups.join_all().await.into_iter().flatten().take(ADDRESSES_MAX) {
            requests.spawn(describe(endpoint.clone(), address, None));
        }
        let contacts = self.contacts.lock().await.members.clone();
        for contact in contacts {
            requests.spawn(describe(endpoint.clone(), contact.address, Some(contact.node)));
        }
        let mut newest = next_answer(&mut requests).await?;
        let deadline = tokio::time::Instant::now() + STRAGGLER_TIMEOUT;
        while let Ok(Some(answer)) = tokio::time::timeout_at(deadline, next_answer(&mut requests)).await {
            if answer.step > newest.step {
                newest = answer;
            }
        }
        self.remember(&newest).await;
        Some(newest)
    }

    /// Updates the contacts and their file. After a failed write, the next survey tries again.
    async fn remember(&self, cluster: &ClusterReply) {
        // The lock also orders the writes.
        let mut contacts = self.contacts.lock().await;
        contacts.learn(cluster);
        let text = contacts.encode();
        let path = self.contacts_file.clone();
        let save = move || match files::read(&path) {
            Ok(saved) if saved == text => Ok(()),
            _ => files::replace(&path, &text, files::PUBLIC),
        };
        if let Err(error) = off_thread(save).await
            && self.save_failures.admit(()).is_some()
        {
            tracing::warn!(
                "{error}; make the directory writable, or keep --seeds current for the next start"
            );
        }
    }
}

/// `None` once every remaining request has failed.
async fn next_answer(requests: &mut JoinSet<Option<ClusterReply>>) -> Option<ClusterReply> {
    loop {
        if let Ok(Some(answer)) = requests.join_next().await? {
            return Some(answer);
        }
    }
}

fn credentials(ca: &PemPair, cluster: &str) -> Option<Credentials> {
    let own = issue(&ca.certificate, &ca.key, cluster, Kind::Client, CLIENT_NAME, 1).ok()?;
    Credentials::from_pem(&ca.certificate, &own.certificate, &own.key).ok()
}

/// Asks the node at an address, which must have the ID `expected` if that is given.
async fn describe(
    endpoint: ClientEndpoint,
    address: SocketAddr,
    expected: Option<String>,
) -> Option<ClusterReply> {
    let connection = endpoint.connect(address, STEP_TIMEOUT).await.ok()?;
    if expected.is_some_and(|node| node != connection.node().to_string()) {
        connection.close();
        return None;
    }
    let request = Body::Client(ClientRequest::DescribeCluster);
    let reply = connection.call(Role::Membership, request, STEP_TIMEOUT).await;
    connection.close();
    match reply.ok()? {
        Body::ClientReply(ClientReply { outcome: Outcome::Cluster(cluster), .. }) => Some(*cluster),
        _ => None,
    }
}
