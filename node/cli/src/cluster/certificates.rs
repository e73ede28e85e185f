//! `anser cluster certificates` and `anser cluster renew-certificates`: show the CAs of each member, and make
//! the members renew now.
//!
//! Each member is asked directly, so neither command needs a majority of the voters. Invariant: the output
//! names every member whose certificate is unknown.

mod report;

use super::init;
use super::member_ref::MemberRef;
use crate::ClientArgs;
use crate::failure::Failure;
use anser_client::{Client, HostProfile, MemberView};
use anser_model::ring::NodeName;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::certificate::{CertificateReport, RenewalState};
use anser_proto::quorum::gossip::PeerState;
use anser_quic::{ClientEndpoint, Credentials};
use anyhow::{Context, bail, ensure};
use futures_util::{StreamExt as _, stream};
use report::{CertificateAnswer, MemberCertificate};
use std::time::{Duration, Instant};

/// The members that are asked at a time. The issuer accepts as many connections from one address.
const CONCURRENT_MAX: usize = 16;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The attempts to reach a member that is considered alive.
const ATTEMPTS_MAX: u32 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for one member's renewal.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(90);

/// Arguments of `anser cluster certificates` and `anser cluster renew-certificates`.
#[derive(Debug, clap::Args)]
pub struct CertificatesArgs {
    /// Name, ID or address of a member to ask; may be repeated [default: all members]
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<MemberRef>,
    #[command(flatten)]
    client: ClientArgs,
}

impl CertificatesArgs {
    pub async fn show(self) -> Result<(), Failure> {
        let members = self.survey(AdminRequest::DescribeCertificate).await;
        let members = members.map_err(|failure| failure.at("cluster certificates"))?;
        report::print(&members, self.client.json)
    }

    pub async fn renew(self) -> Result<(), Failure> {
        let at = |failure: Failure| failure.at("cluster renew-certificates");
        let members = self.survey(AdminRequest::RenewCertificate).await.map_err(at)?;
        report::print(&members, self.client.json)?;
        // With `--node`, exactly the named members were asked.
        let named = members.iter().filter(|_| !self.nodes.is_empty());
        let named: Vec<NodeName> = named.map(|member| member.name.clone()).collect();
        report::check_renewed(&members, &named).map_err(at)
    }

    async fn survey(&self, request: AdminRequest) -> Result<Vec<MemberCertificate>, Failure> {
        let survey = async |client: &Client, profile: &HostProfile| {
            Box::pin(self.ask_members(client, profile, &request)).await
        };
        self.client.run_as_operator(survey).await
    }

    async fn ask_members(
        &self,
        client: &Client,
        profile: &HostProfile,
        request: &AdminRequest,
    ) -> Result<Vec<MemberCertificate>, Failure> {
        let credentials =
            Credentials::load(&profile.ca, &profile.cert, &profile.key).map_err(Failure::usage)?;
        init::check_operator(credentials.identity())?;
        let cluster = client.cluster().await?;
        let mut members = self.select(&cluster.members)?;
        for member in &mut members {
            member.address = client.address_of(member);
        }
        let endpoint = ClientEndpoint::new(credentials);
        let requests = stream::iter(&members).map(|member| ask_and_wait(&endpoint, member, request));
        let answers: Vec<CertificateAnswer> = requests.buffered(CONCURRENT_MAX).collect().await;
        endpoint.close().await;

        // A member that had just stopped was still considered alive at first.
        let latest = client.cluster().await.unwrap_or(cluster);
        let results = members.into_iter().zip(answers).map(|(member, answer)| {
            let known = latest.members.iter().find(|known| known.node == member.node);
            let is_alive = known.is_some_and(|known| known.state == PeerState::Alive);
            let answer = match answer {
                CertificateAnswer::Unreachable(_) if !is_alive => CertificateAnswer::Down,
                other => other,
            };
            MemberCertificate { name: member.name, answer }
        });
        Ok(results.collect())
    }

    /// The members that `--node` names, or all of them.
    fn select(&self, members: &[MemberView]) -> Result<Vec<MemberView>, Failure> {
        let names = self.nodes.iter().map(|node| node.resolve(members)).collect::<Result<Vec<_>, _>>()?;
        for name in &names {
            if members.iter().all(|member| member.name != *name) {
                return Err(Failure::usage(format!("{name} is not a member; see `anser cluster status`")));
            }
        }
        let selected = members.iter().filter(|member| names.is_empty() || names.contains(&member.name));
        Ok(selected.cloned().collect())
    }
}

/// Sends the request and, if it starts a renewal, waits for the result.
async fn ask_and_wait(
    endpoint: &ClientEndpoint,
    member: &MemberView,
    request: &AdminRequest,
) -> CertificateAnswer {
    let started = Instant::now();
    let mut answer = ask(endpoint, member, request).await;
    if *request != AdminRequest::RenewCertificate {
        return answer;
    }
    while answer.renewal() == Some(&RenewalState::Pending) && started.elapsed() < RENEWAL_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        answer = ask(endpoint, member, &AdminRequest::DescribeCertificate).await;
    }
    answer
}

async fn ask(endpoint: &ClientEndpoint, member: &MemberView, request: &AdminRequest) -> CertificateAnswer {
    let attempts = if member.state == PeerState::Alive { ATTEMPTS_MAX } else { 1 };
    let mut why = String::new();
    for _ in 0..attempts {
        match ask_once(endpoint, member, request).await {
            Ok(report) => return CertificateAnswer::Report(report),
            Err(error) => why = format!("{error:#}"),
        }
    }
    CertificateAnswer::Unreachable(why)
}

/// Each request has its own connection, since a node closes its sessions after a renewal.
async fn ask_once(
    endpoint: &ClientEndpoint,
    member: &MemberView,
    request: &AdminRequest,
) -> anyhow::Result<CertificateReport> {
    let address =
        member.address.context("its address is unknown, or not in a profile with discover = false")?;
    let connection = endpoint.connect(address, CONNECT_TIMEOUT).await?;
    ensure!(connection.node() == member.node, "another node answers at {address}");
    let reply = init::admin_request(&connection, "it", request.clone()).await;
    connection.close();
    match reply? {
        AdminReply::Certificate(report) => Ok(*report),
        _ => bail!("it sent an unexpected reply"),
    }
}
