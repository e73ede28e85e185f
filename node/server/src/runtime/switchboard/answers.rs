//! Answers the requests about the node as a whole, which no machine could answer.

use super::Switchboard;
use anser_model::Hlc;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::certificate::CertificateReport;
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::{Body, Envelope};

impl Switchboard {
    /// Replaces a request for figures of the whole node with its reply. The console also shows them.
    pub(super) fn answer_from_meter(&self, envelope: &mut Envelope) {
        let outcome = match envelope.body {
            Body::Client(ClientRequest::DescribeWanLinks) => Outcome::WanLinks(self.meter.wan_links()),
            Body::Client(ClientRequest::DescribeDeadMembers) => Outcome::DeadMembers(self.dead_members()),
            Body::Client(ClientRequest::DescribeKeyspaceSizes) => self.meter.describe_keyspace_sizes(),
            _ => return,
        };
        let clock = Hlc::from_ms(self.clock.now().wall_ms);
        std::mem::swap(&mut envelope.from, &mut envelope.to);
        envelope.body = Body::ClientReply(ClientReply { clock, outcome });
    }

    /// Replaces a request about the certificate with its reply. No machine knows the certificates.
    pub(super) fn answer_about_certificate(&self, envelope: &mut Envelope) {
        match envelope.body {
            Body::Admin(AdminRequest::RenewCertificate) => self.renewals.request(),
            Body::Admin(AdminRequest::DescribeCertificate) => {}
            _ => return,
        }
        let Some(network) = self.peers.network() else { return };
        // The state is read first, so that a finished renewal is never reported with the old certificate.
        let renewal = self.renewals.state();
        let certificate = anser_issuer::summarize(&network.credentials());
        let report = CertificateReport { certificate, renewal };
        std::mem::swap(&mut envelope.from, &mut envelope.to);
        envelope.body = Body::AdminReply(AdminReply::Certificate(Box::new(report)));
    }
}
