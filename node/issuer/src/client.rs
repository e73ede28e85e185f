//! A node's side: obtains and renews its certificate, and keeps the result in files.
//!
//! Invariant: the key is durable before it is certified, and is never replaced. The certificate is written
//! last, so an interrupted attempt can be repeated. Deliberately absent: schedules and retries, which are the
//! node's.

pub(crate) mod exchange;

use crate::files::{self, FileError, off_thread};
use crate::protocol::{Issued, Proof, Refusal, Request};
use crate::tls::IssuerVerifier;
use crate::token::{BadJoinToken, Digest, JoinToken};
use crate::{signing_request, tls};
use anser_quic::{
    CertificateInfo, Credentials, HostPort, Identity, Kind, ca_validity_s, generate_key, hosts_of,
    identity_of,
};
use exchange::{ExchangeError, exchange};
use rustls::pki_types::UnixTime;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// The extension of the gateways' certificate, beside the node's. Not the name `gateway.pem`, which may be an
/// operator's own file.
pub const GATEWAY_EXTENSION: &str = "gateway.pem";

/// The files of a node that gets its certificate from an issuer.
#[derive(Clone, Debug)]
pub struct Enrolment {
    /// The join token. It is needed until the node is a member.
    pub token_file: PathBuf,
    /// The trusted CAs.
    pub ca: PathBuf,
    /// The node's certificate.
    pub cert: PathBuf,
    /// The node's private key. The issuer's address is kept beside it, with the extension `issuer`.
    pub key: PathBuf,
    /// The node's IP address. Requests come from it if they can, so that the certificate names it.
    pub address: Option<IpAddr>,
    /// What the node adds to its system clock to get the cluster's time, by which it judges an answer.
    pub clock_offset_s: i64,
}

/// Why a node got no certificate. Its previous one, if any, is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum EnrolmentError {
    /// A file could not be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The token's file holds something else.
    #[error("cannot use {}: {why}", path.display())]
    Token {
        /// The file.
        path: PathBuf,
        /// The problem.
        why: BadJoinToken,
    },
    /// The node's own files, or the issued certificate, are unusable.
    #[error("{0}")]
    Unusable(String),
    /// Handshakes with the issued certificate would fail, so it was not saved.
    #[error("refused the issuer's answer: {0}")]
    Faulty(anser_quic::CertificateFault),
    /// The issuer is down or overloaded.
    #[error("no answer from the issuer at {issuer}: {why}; check that `anser certs serve` runs there")]
    Unreachable {
        /// The issuer's address.
        issuer: HostPort,
        /// The network's error.
        why: String,
    },
    /// Something else answers at the issuer's address. It has received nothing.
    #[error(
        "the server at {0} is not an issuer of this node's CA, so nothing was sent to it; check the address, \
         and that the token is from the issuer's CA; after a CA rotation, install a token of the new CA"
    )]
    Untrusted(HostPort),
    /// The issuer refused the request.
    #[error("the issuer at {issuer} refused the request: {refusal}")]
    Refused {
        /// The issuer's address.
        issuer: HostPort,
        /// Its reason.
        refusal: Refusal,
    },
}

impl EnrolmentError {
    /// Whether the same request may succeed later, without a change on this machine.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            EnrolmentError::Faulty(_)
                | EnrolmentError::Unreachable { .. }
                | EnrolmentError::Refused { refusal: Refusal::Failed, .. }
        )
    }
}

/// A request that is ready to be sent.
struct Application {
    issuer: HostPort,
    verifier: IssuerVerifier,
    request: Request,
}

impl Enrolment {
    /// Reads a token's file.
    pub fn read_token(path: &Path) -> Result<JoinToken, EnrolmentError> {
        files::read(path)?.parse().map_err(|why| EnrolmentError::Token { path: path.to_owned(), why })
    }

    /// Whether the node has a certificate, valid or not.
    pub fn has_certificate(&self) -> bool {
        self.cert.exists()
    }

    /// The certificate for the node's gateways. It is a copy of the node's, unless the issuer has further
    /// hosts.
    pub fn gateway_cert(&self) -> PathBuf {
        self.cert.with_extension(GATEWAY_EXTENSION)
    }

    /// Whether the gateways' certificate is missing or cannot be parsed. Releases before 0.7.0 wrote none.
    pub fn is_gateway_cert_lost(&self) -> bool {
        let Ok(text) = files::read_if_exists(&self.gateway_cert()) else { return false };
        hosts_of(&text.unwrap_or_default()).is_empty()
    }

    /// Replaces a lost certificate of the gateways with the node's, which needs no issuer.
    pub async fn restore_gateway_cert(&self) -> Result<(), FileError> {
        let own = self.clone();
        off_thread(move || -> Result<(), FileError> {
            if own.is_gateway_cert_lost() {
                files::replace(&own.gateway_cert(), &files::read(&own.cert)?, files::PUBLIC)?;
            }
            Ok(())
        })
        .await
    }

    /// The node's address, if the certificate in this file does not name it.
    pub async fn address_missing_from(&self, certificate: PathBuf) -> Option<IpAddr> {
        let text = off_thread(move || files::read(&certificate)).await.ok()?;
        self.address.filter(|address| !hosts_of(&text).contains(&(*address).into()))
    }

    /// The file of the certificate or of the CAs, if it is missing or cannot be parsed.
    pub fn lost_file(&self) -> Option<&Path> {
        if self.is_certificate_lost() {
            return Some(&self.cert);
        }
        self.is_ca_lost().then_some(self.ca.as_path())
    }

    /// Rewrites the lost files of a running node. Others stay, since an operator may have installed them.
    pub async fn restore(&self, in_use: Credentials) -> Result<(), FileError> {
        let own = self.clone();
        off_thread(move || -> Result<(), FileError> {
            let [ca, certificate, _] = in_use.reveal();
            if own.is_ca_lost() {
                files::replace(&own.ca, &anser_quic::pem::normalize(ca), files::PUBLIC)?;
            }
            if own.is_certificate_lost() {
                files::replace(&own.cert, &anser_quic::pem::normalize(certificate), files::PUBLIC)?;
            }
            Ok(())
        })
        .await
    }

    /// Obtains the files that a starting node lacks: its first ones, or replacements for lost ones.
    pub async fn obtain(&self) -> Result<Credentials, EnrolmentError> {
        if !self.has_certificate() {
            return self.enrol().await;
        }
        // A member's request comes first, since it keeps the name whatever the token's prefix is.
        let as_member =
            if self.is_certificate_lost() { self.follow_rotation().await } else { self.renew().await };
        match as_member {
            Err(EnrolmentError::Refused { .. }) => self.enrol().await,
            other => other,
        }
    }

    /// Obtains a certificate with the token. Creates the key unless the node has one.
    pub async fn enrol(&self) -> Result<Credentials, EnrolmentError> {
        self.apply(Enrolment::application_with_token).await
    }

    /// Obtains a certificate with the previous one, which succeeds only for a member.
    pub async fn renew(&self) -> Result<Credentials, EnrolmentError> {
        self.apply(Enrolment::application_with_certificate).await
    }

    /// Obtains a certificate after a missed CA rotation, with a token of the new CA. It succeeds only for a
    /// member, so the token of another cluster changes nothing.
    pub async fn follow_rotation(&self) -> Result<Credentials, EnrolmentError> {
        self.apply(Enrolment::application_after_rotation).await
    }

    async fn apply(
        &self,
        prepare: fn(&Enrolment) -> Result<Application, EnrolmentError>,
    ) -> Result<Credentials, EnrolmentError> {
        let own = self.clone();
        let Application { issuer, verifier, request } = off_thread(move || prepare(&own)).await?;
        let issued = match exchange(&issuer, self.address, &verifier, &request).await {
            Ok(issued) => issued,
            Err(ExchangeError::Unreachable(why)) => return Err(EnrolmentError::Unreachable { issuer, why }),
            Err(ExchangeError::Untrusted) => return Err(EnrolmentError::Untrusted(issuer)),
            Err(ExchangeError::Refused(refusal)) => return Err(EnrolmentError::Refused { issuer, refusal }),
        };
        let own = self.clone();
        off_thread(move || own.save(&issued, &issuer)).await
    }

    fn application_with_token(&self) -> Result<Application, EnrolmentError> {
        let token = Enrolment::read_token(&self.token_file)?;
        if self.has_certificate() {
            // The token of another cluster must not replace the CA of a node that may hold data.
            if !self.trusted()?.contains(&token.ca) {
                return Err(unusable(
                    &self.token_file,
                    "the token is from a CA that this node does not trust",
                ));
            }
        } else if !self.key.exists() {
            let key = generate_key().map_err(|error| unusable(&self.key, error))?;
            files::create(&self.key, &key, files::PRIVATE)?;
        }
        let request = Request { proof: Proof::Token(token.secret), signing_request: self.signing_request()? };
        Ok(Application { issuer: token.issuer, verifier: IssuerVerifier::trusting(vec![token.ca]), request })
    }

    fn application_after_rotation(&self) -> Result<Application, EnrolmentError> {
        let token = Enrolment::read_token(&self.token_file)?;
        let verifier = if self.is_ca_lost() {
            IssuerVerifier::trusting(vec![token.ca])
        } else {
            IssuerVerifier::following(token.ca, &tls::certificates_in(&files::read(&self.ca)?))
        };
        let proof = Proof::MemberToken(token.secret);
        let request = Request { proof, signing_request: self.signing_request()? };
        Ok(Application { issuer: token.issuer, verifier, request })
    }

    fn application_with_certificate(&self) -> Result<Application, EnrolmentError> {
        let trusted = self.trusted()?;
        // A token, even an expired one, tells the node that the issuer has moved.
        let issuer = match Enrolment::read_token(&self.token_file) {
            Ok(token) if trusted.contains(&token.ca) => token.issuer,
            Ok(_) | Err(_) => {
                let path = self.issuer_file();
                files::read(&path)?.trim().parse().map_err(|error| unusable(&path, error))?
            }
        };
        let proof = Proof::Certificate(files::read(&self.cert)?);
        Ok(Application {
            issuer,
            verifier: IssuerVerifier::trusting(trusted),
            request: Request { proof, signing_request: self.signing_request()? },
        })
    }

    fn save(&self, issued: &Issued, issuer: &HostPort) -> Result<Credentials, EnrolmentError> {
        let invalid = |why: &dyn std::fmt::Display| {
            EnrolmentError::Unusable(format!("the issuer at {issuer} sent an unusable certificate: {why}"))
        };
        let credentials = Credentials::from_pem(&issued.ca, &issued.certificate, &files::read(&self.key)?);
        let credentials = credentials.map_err(|error| invalid(&error))?;
        let identity = credentials.identity();
        if identity.kind != Kind::Node || self.identity()?.is_some_and(|previous| previous != *identity) {
            return Err(invalid(&format_args!("it is for {} {}", identity.kind, identity.name)));
        }
        let now_s = UnixTime::now().as_secs().saturating_add_signed(self.clock_offset_s);
        credentials.check_at(now_s).map_err(EnrolmentError::Faulty)?;
        if let Some(gateway) = &issued.gateway {
            tls::check_gateway(gateway, &files::read(&self.key)?, &issued.ca, now_s)
                .map_err(|error| invalid(&error))?;
        }
        if self.is_ca_lost() && !self.is_certificate_lost() {
            self.check_token_ca(issued)?;
        }
        files::replace(&self.issuer_file(), &format!("{issuer}\n"), files::PUBLIC)?;
        files::replace(&self.ca, &issued.ca, files::PUBLIC)?;
        let gateway = issued.gateway.as_ref().unwrap_or(&issued.certificate);
        files::replace(&self.gateway_cert(), gateway, files::PUBLIC)?;
        files::replace(&self.cert, &issued.certificate, files::PUBLIC)?;
        Ok(credentials)
    }

    /// Checks that the token's CA has signed the node's certificate. The loss of the CA file must not lead
    /// to another cluster, or back to a retired CA (I-216).
    fn check_token_ca(&self, issued: &Issued) -> Result<(), EnrolmentError> {
        let token = Enrolment::read_token(&self.token_file)?;
        let mut cas = tls::certificates_in(&issued.ca);
        cas.retain(|ca| Digest::of(ca) == token.ca);
        let chain = tls::certificates_in(&files::read(&self.cert)?);
        if let Some(leaf) = chain.first()
            && let Ok(info) = CertificateInfo::of_certificate(leaf)
            && tls::verify_chain(leaf, cas, info.nearest_valid_time()).is_ok()
        {
            return Ok(());
        }
        let why = "the token's CA has not signed this node's certificate; copy the file from another member";
        Err(unusable(&self.ca, why))
    }

    fn is_certificate_lost(&self) -> bool {
        matches!(self.identity(), Ok(None))
    }

    fn is_ca_lost(&self) -> bool {
        let Ok(text) = files::read_if_exists(&self.ca) else { return false };
        let cas = tls::certificates_in(&text.unwrap_or_default());
        cas.is_empty() || cas.iter().any(|ca| ca_validity_s(ca).is_none())
    }

    fn signing_request(&self) -> Result<String, EnrolmentError> {
        let request = signing_request::create(&files::read(&self.key)?, self.identity()?.as_ref());
        request.map_err(|error| unusable(&self.key, error))
    }

    /// The identity in the node's certificate, if it has one that can be parsed.
    fn identity(&self) -> Result<Option<Identity>, EnrolmentError> {
        let Some(certificate) = files::read_if_exists(&self.cert)? else { return Ok(None) };
        Ok(identity_of(&certificate).ok())
    }

    /// The fingerprints of the CAs that the node trusts. The token stands in for a lost file.
    fn trusted(&self) -> Result<Vec<Digest>, EnrolmentError> {
        if self.is_ca_lost() {
            return Ok(vec![Enrolment::read_token(&self.token_file)?.ca]);
        }
        Ok(tls::certificates_in(&files::read(&self.ca)?).iter().map(|ca| Digest::of(ca)).collect())
    }

    fn issuer_file(&self) -> PathBuf {
        self.key.with_extension("issuer")
    }
}

fn unusable(path: &Path, why: impl std::fmt::Display) -> EnrolmentError {
    EnrolmentError::Unusable(format!("cannot use {}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_quic::{certify_node, create_ca};
    use rcgen::{KeyPair, PublicKeyData as _};
    use std::time::{Duration, SystemTime};

    #[test]
    fn answer_with_a_wrong_clock_or_key_changes_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = |file: &str| directory.path().join(file);
        let node = Enrolment {
            token_file: path("token"),
            ca: path("ca"),
            cert: path("cert"),
            key: path("key"),
            address: None,
            clock_offset_s: 0,
        };
        let key = KeyPair::generate().unwrap();
        std::fs::write(&node.key, key.serialize_pem()).unwrap();
        let ca = create_ca("shop").unwrap();
        let issuer: HostPort = "127.0.0.1:7390".parse().unwrap();
        let hour = Duration::from_secs(3600);
        let save = |node: &Enrolment, start: SystemTime| {
            let certificate =
                certify_node(&ca, "n1", &key.subject_public_key_info(), start..start + hour).unwrap();
            node.save(&Issued { certificate, ca: ca.certificate.clone(), gateway: None }, &issuer)
        };
        let now = SystemTime::now();
        for start in [now + hour, now - 2 * hour] {
            assert!(save(&node, start).unwrap_err().is_temporary());
            assert!(!node.ca.exists() && !node.has_certificate());
        }
        save(&node, now).unwrap();
        let behind = Enrolment { clock_offset_s: 3600, ..node };
        save(&behind, now + hour).unwrap();

        let certificate = std::fs::read_to_string(&behind.cert).unwrap();
        let start = now + hour;
        let other_key = KeyPair::generate().unwrap().subject_public_key_info();
        let gateway = Some(certify_node(&ca, "n1", &other_key, start..start + hour).unwrap());
        let issued = Issued { certificate: certificate.clone(), ca: ca.certificate.clone(), gateway };
        assert!(behind.save(&issued, &issuer).unwrap_err().to_string().contains("unusable certificate"));
        assert_eq!(std::fs::read_to_string(behind.gateway_cert()).unwrap(), certificate);
    }
}
