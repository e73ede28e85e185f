//! Tests of a real issuer and its clients on loopback. Renewals of members need a cluster, and are in
//! `tests/cluster/join_tokens.rs`.
//!
//! I-215: following a missed rotation takes a valid token and a member's key, and yields only that member's
//! name. Also checked by `tests/cluster/ca_rotation.rs`.
//!
//! I-216: a token leads a node to an unknown CA only if that CA is newer than all that the node trusts.

use crate::client::exchange::{ExchangeError, exchange};
use crate::protocol::{self, Proof, REPLY_BYTES_MAX, REQUEST_BYTES_MAX, Reply};
use crate::server::admission::PER_ADDRESS;
use crate::tls::IssuerVerifier;
use crate::token::Secret;
use crate::{
    Enrolment, EnrolmentError, Issuer, IssuerConfig, JoinToken, NamePrefix, Refusal, Request, TokenSpec,
    TokenStore, signing_request, tls,
};
use anser_quic::{
    Identity, Kind, PemPair, certify_node, create_ca, generate_key, hosts_of, identity_of, issue,
};
use rcgen::PublicKeyData as _;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tracing::subscriber::DefaultGuard;

const HOUR: Duration = Duration::from_secs(3600);

/// A running issuer without a cluster. It logs to a file.
struct Site {
    directory: TempDir,
    ca: PemPair,
    tokens: TokenStore,
    address: SocketAddr,
    _log: DefaultGuard,
}

impl Site {
    async fn start() -> Site {
        Site::with_ca(create_ca("shop").unwrap()).await
    }

    async fn with_ca(ca: PemPair) -> Site {
        Site::configured(ca, |_| {}).await
    }

    async fn configured(ca: PemPair, configure: impl FnOnce(&mut IssuerConfig)) -> Site {
        let directory = tempfile::tempdir().unwrap();
        let log = Arc::new(File::create(directory.path().join("log")).unwrap());
        let _log = tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(log).finish());
        let contacts_file = directory.path().join("members.json");
        let tokens = TokenStore::of_ca(directory.path());
        let mut config = IssuerConfig {
            ca: ca.clone(),
            tokens: tokens.clone(),
            seeds: vec![],
            contacts_file,
            valid_for: HOUR,
            names_address: true,
            hosts: vec![],
        };
        configure(&mut config);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(Issuer::new(config).unwrap().serve(listener));
        Site { directory, ca, tokens, address, _log }
    }

    fn token(&self, valid_for: Duration) -> JoinToken {
        let spec = TokenSpec { issuer: self.address.into(), prefix: NamePrefix::default(), valid_for };
        self.tokens.create(&self.ca, spec).unwrap()
    }

    /// The files of a machine that holds this token.
    fn machine(&self, name: &str, token: &JoinToken) -> Enrolment {
        let token_file = self.directory.path().join(format!("{name}.token"));
        fs::write(&token_file, token.reveal()).unwrap();
        let path = |file| self.directory.path().join(name).join(file);
        Enrolment {
            token_file,
            ca: path("ca.pem"),
            cert: path("node.pem"),
            key: path("node.key"),
            address: None,
            clock_offset_s: 0,
        }
    }

    async fn refusal(&self, proof: Proof, key: &str, holder: Option<&Identity>) -> ExchangeError {
        let request = Request { proof, signing_request: signing_request::create(key, holder).unwrap() };
        let verifier = IssuerVerifier::trusting(vec![self.token(HOUR).ca]);
        exchange(&self.address.into(), None, &verifier, &request).await.unwrap_err()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap()
    }

    #[track_caller]
    fn assert_logged(&self, words: &[&str]) {
        let log = self.log();
        assert!(log.lines().any(|line| words.iter().all(|word| line.contains(word))), "{words:?} in {log}");
    }
}

#[track_caller]
fn assert_refused(error: &EnrolmentError, expected: Refusal) {
    assert!(matches!(error, EnrolmentError::Refused { refusal, .. } if *refusal == expected), "{error}");
    assert!(!error.is_temporary());
}

#[tokio::test]
async fn token_yields_a_node_certificate_whose_name_follows_from_the_key() {
    let site = Site::start().await;
    let token = site.token(HOUR);
    let machine = site.machine("m1", &token);
    let credentials = machine.enrol().await.unwrap();
    let identity = credentials.identity();
    assert_eq!((identity.kind, identity.cluster.as_str()), (Kind::Node, "shop"));
    assert_eq!(identity.name, format!("auto-{}", &identity.node.to_string()[..12]));
    assert_eq!(credentials.expires_at_s() - credentials.valid_from_s(), 3600 + 360);
    assert_eq!(fs::metadata(&machine.key).unwrap().permissions().mode() & 0o777, 0o600);
    site.assert_logged(&["issued a certificate", &identity.name, &token.id().to_string()]);

    assert_eq!(machine.enrol().await.unwrap().identity(), identity);
    fs::remove_file(&machine.cert).unwrap();
    assert_eq!(machine.enrol().await.unwrap().identity(), identity, "after an interrupted first attempt");
    assert_ne!(site.machine("m2", &token).enrol().await.unwrap().identity().name, identity.name);
}

/// The hosts in a certificate's file, after the node's own name.
fn further_hosts(file: &std::path::Path) -> Vec<String> {
    hosts_of(&fs::read_to_string(file).unwrap()).iter().skip(1).map(ToString::to_string).collect()
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn certificate_names_the_address_of_the_connection() {
    let site = Site::start().await;
    // No connection to the issuer can come from an IPv6 address.
    for (own, named) in [("127.0.0.2", "127.0.0.2"), ("::1", "127.0.0.1")] {
        let machine = Enrolment { address: own.parse().ok(), ..site.machine("m1", &site.token(HOUR)) };
        machine.enrol().await.unwrap();
        assert_eq!(further_hosts(&machine.cert), [named]);
        assert_eq!(further_hosts(&machine.gateway_cert()), [named]);
        assert_eq!(machine.address_missing_from(machine.gateway_cert()).await.is_some(), own != named);
    }
}

#[tokio::test]
async fn hosts_of_the_operator_are_only_in_the_certificate_of_the_gateways() {
    let site = Site::configured(create_ca("shop").unwrap(), |config| {
        config.names_address = false;
        config.hosts = vec!["*.db.example.com".parse().unwrap(), "127.0.0.9".parse().unwrap()];
    })
    .await;
    let machine = site.machine("m1", &site.token(HOUR));
    machine.enrol().await.unwrap();
    machine.restore_gateway_cert().await.unwrap();
    assert!(further_hosts(&machine.cert).is_empty());
    assert_eq!(further_hosts(&machine.gateway_cert()), ["*.db.example.com", "127.0.0.9"]);

    fs::write(machine.gateway_cert(), "damaged").unwrap();
    machine.restore_gateway_cert().await.unwrap();
    assert_eq!(fs::read(machine.gateway_cert()).unwrap(), fs::read(&machine.cert).unwrap());
}

#[tokio::test]
async fn request_for_a_host_is_refused_and_logged() {
    let site = Site::start().await;
    let token = site.token(HOUR);
    for host in ["db.example.com", "127.0.0.9"] {
        let params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
        let key = rcgen::KeyPair::from_pem(&generate_key().unwrap()).unwrap();
        let signing_request = params.serialize_request(&key).unwrap().pem().unwrap();
        let request = Request { proof: Proof::Token(token.secret.clone()), signing_request };
        let verifier = IssuerVerifier::trusting(vec![token.ca]);
        let refusal = exchange(&site.address.into(), None, &verifier, &request).await.unwrap_err();
        assert_eq!(refusal, ExchangeError::Refused(Refusal::ForbiddenName));
        site.assert_logged(&["WARN", "refused a request", host]);
    }
}

#[tokio::test]
async fn wrong_expired_and_revoked_tokens_are_refused_and_logged_without_their_secrets() {
    let site = Site::start().await;
    let wrong = JoinToken { secret: Secret([7; 32]), ..site.token(HOUR) };
    let revoked = site.token(HOUR);
    site.machine("early", &revoked).enrol().await.unwrap();
    site.tokens.revoke(&revoked.id()).unwrap();
    for (token, refusal, word) in [
        (wrong, Refusal::UnknownToken, "is unknown"),
        (site.token(Duration::ZERO), Refusal::ExpiredToken, "has expired"),
        (revoked, Refusal::RevokedToken, "is revoked"),
    ] {
        let machine = site.machine("late", &token);
        let error = machine.enrol().await.unwrap_err();
        assert_refused(&error, refusal);
        assert!(!machine.has_certificate());
        site.assert_logged(&["WARN", "refused a request", word, &token.id().to_string()]);
        assert!(!format!("{error} {error:?} {}", site.log()).contains(&String::from(token.secret)));
    }
}

#[tokio::test]
async fn issuer_with_another_ca_never_receives_the_secret() {
    let ours = Site::start().await;
    let theirs = Site::start().await;
    let token = JoinToken { issuer: theirs.address.into(), ..ours.token(HOUR) };
    let error = ours.machine("m1", &token).enrol().await.unwrap_err();
    assert!(matches!(error, EnrolmentError::Untrusted(_)) && !error.is_temporary(), "{error}");
    // The issuer handles this request after the end of the previous connection.
    theirs.machine("m2", &theirs.token(HOUR)).enrol().await.unwrap();
    theirs.assert_logged(&["a connection failed", "UnknownCA"]);
    assert!(!theirs.log().contains(&token.id().to_string()));
}

#[tokio::test]
async fn neither_a_node_nor_a_copy_of_the_ca_certificate_can_pose_as_the_issuer() {
    let site = Site::start().await;
    let node = issue(&site.ca.certificate, &site.ca.key, "shop", Kind::Node, "issuer", 1).unwrap();
    let forged = rcgen::generate_simple_self_signed(["issuer.anser.invalid".to_owned()]).unwrap();
    let forged = PemPair { certificate: forged.cert.pem(), key: forged.signing_key.serialize_pem() };
    for impostor in [node, forged] {
        let chain = tls::certificates_in(&format!("{}{}", impostor.certificate, site.ca.certificate));
        let key = PrivatePkcs8KeyDer::from_pem_slice(impostor.key.as_bytes()).unwrap();
        let acceptor = tls::acceptor_with(chain, key).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let token = JoinToken { issuer: listener.local_addr().unwrap().into(), ..site.token(HOUR) };
        let machine = site.machine("m1", &token);
        let handshake = async { acceptor.accept(listener.accept().await.unwrap().0).await.is_ok() };
        let (has_connected, enrolled) = tokio::join!(handshake, machine.enrol());
        assert!(!has_connected && matches!(enrolled, Err(EnrolmentError::Untrusted(_))), "{enrolled:?}");
    }
}

#[tokio::test]
async fn request_for_an_operator_or_another_node_is_refused_and_logged() {
    let site = Site::start().await;
    let token = site.token(HOUR);
    let other = site.machine("m1", &token).enrol().await.unwrap().identity().clone();
    let operator = Identity { kind: Kind::Operator, name: "alice".to_owned(), ..other.clone() };
    for wanted in [operator, other] {
        let proof = Proof::Token(token.secret.clone());
        let refusal = site.refusal(proof, &generate_key().unwrap(), Some(&wanted)).await;
        assert_eq!(refusal, ExchangeError::Refused(Refusal::ForbiddenName));
        site.assert_logged(&["WARN", "refused a request", &wanted.uri()]);
    }
}

#[tokio::test]
async fn renewal_needs_the_senders_own_node_certificate_and_a_cluster() {
    let site = Site::start().await;
    let of = |ca: &PemPair, kind| issue(&ca.certificate, &ca.key, "shop", kind, "n1", 1).unwrap();
    let stolen = PemPair { key: generate_key().unwrap(), ..of(&site.ca, Kind::Node) };
    for pair in [stolen, of(&site.ca, Kind::Operator), of(&create_ca("shop").unwrap(), Kind::Node)] {
        let holder = identity_of(&pair.certificate).unwrap();
        let refusal = site.refusal(Proof::Certificate(pair.certificate), &pair.key, Some(&holder)).await;
        assert_eq!(refusal, ExchangeError::Refused(Refusal::ForeignCertificate));
    }
    site.assert_logged(&["WARN", "not a node certificate of this CA"]);

    let machine = site.machine("m1", &site.token(HOUR));
    machine.enrol().await.unwrap();
    fs::remove_file(&machine.token_file).unwrap();
    assert_refused(&machine.renew().await.unwrap_err(), Refusal::ClusterUnreachable);
}

#[tokio::test]
async fn certificate_that_is_not_valid_yet_proves_its_holder() {
    let site = Site::start().await;
    let key = generate_key().unwrap();
    let public_key = rcgen::KeyPair::from_pem(&key).unwrap().subject_public_key_info();
    let start = SystemTime::now() + HOUR;
    let early = certify_node(&site.ca, "n1", &public_key, start..start + HOUR).unwrap();
    let refusal = site.refusal(Proof::Certificate(early), &key, None).await;
    assert_eq!(refusal, ExchangeError::Refused(Refusal::ClusterUnreachable));
}

#[tokio::test]
async fn token_of_another_ca_does_not_replace_a_certificate() {
    let ours = Site::start().await;
    let theirs = Site::start().await;
    ours.machine("m1", &ours.token(HOUR)).enrol().await.unwrap();
    let machine = ours.machine("m1", &theirs.token(HOUR));
    assert!(machine.enrol().await.unwrap_err().to_string().contains("does not trust"));
    assert_eq!(fs::read_to_string(&machine.ca).unwrap(), ours.ca.certificate);
}

/// A CA that was created long ago, as rcgen's default validity implies.
fn old_ca() -> PemPair {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, "shop authority");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    let key = generate_key().unwrap();
    let certificate = params.self_signed(&rcgen::KeyPair::from_pem(&key).unwrap()).unwrap().pem();
    PemPair { certificate, key }
}

#[tokio::test]
async fn following_a_rotation_needs_a_valid_token_and_a_confirmed_membership() {
    let old = Site::with_ca(old_ca()).await;
    let new = Site::start().await;
    old.machine("m1", &old.token(HOUR)).enrol().await.unwrap();
    let revoked = new.token(HOUR);
    new.tokens.revoke(&revoked.id()).unwrap();
    for (token, refusal) in [
        (revoked, Refusal::RevokedToken),
        (new.token(Duration::ZERO), Refusal::ExpiredToken),
        (new.token(HOUR), Refusal::ClusterUnreachable),
    ] {
        let machine = old.machine("m1", &token);
        assert_refused(&machine.follow_rotation().await.unwrap_err(), refusal);
        assert_eq!(fs::read_to_string(&machine.ca).unwrap(), old.ca.certificate);
    }
}

#[tokio::test]
async fn old_token_does_not_lead_back_to_a_retired_ca() {
    let old = Site::with_ca(old_ca()).await;
    let new = Site::start().await;
    new.machine("m1", &new.token(HOUR)).enrol().await.unwrap();
    let error = new.machine("m1", &old.token(HOUR)).follow_rotation().await.unwrap_err();
    assert!(matches!(error, EnrolmentError::Untrusted(_)), "{error}");
}

#[tokio::test]
async fn oversized_and_malformed_requests_are_refused_and_logged() {
    let site = Site::start().await;
    let token = site.token(HOUR);
    let secret = String::from(token.secret.clone());
    let misplaced = format!("{{\"proof\":\"{secret}\"}}");
    for (length, body, expected) in [
        (REQUEST_BYTES_MAX + 1, "", Refusal::TooLarge),
        (u32::MAX, "", Refusal::TooLarge),
        (u32::try_from(misplaced.len()).unwrap(), misplaced.as_str(), Refusal::Malformed),
    ] {
        let socket = TcpStream::connect(site.address).await.unwrap();
        let mut stream = tls::connect(socket, IssuerVerifier::trusting(vec![token.ca])).await.unwrap();
        stream.write_all(&[length.to_be_bytes().as_slice(), body.as_bytes()].concat()).await.unwrap();
        let reply = protocol::receive(&mut stream, REPLY_BYTES_MAX).await.unwrap().unwrap();
        let reply = serde_json::from_slice(&reply).unwrap();
        assert!(matches!(reply, Reply::Refused(refusal) if refusal == expected), "{reply:?}");
        site.assert_logged(&["WARN", "refused a request", &expected.to_string()]);
    }
    assert!(!site.log().contains(&secret));
}

#[tokio::test]
async fn too_many_requests_are_refused_and_logged() {
    let site = Site::start().await;
    let machine = site.machine("m1", &JoinToken { secret: Secret([7; 32]), ..site.token(HOUR) });
    for attempt in 0..100 * PER_ADDRESS.burst {
        if machine.enrol().await.unwrap_err().is_temporary() {
            assert!(attempt >= PER_ADDRESS.burst);
            break;
        }
    }
    site.assert_logged(&["WARN", "refused a connection: too many requests"]);
}

#[tokio::test]
async fn too_many_connections_are_refused_and_logged() {
    let site = Site::start().await;
    let mut idle = Vec::new();
    for _ in 0..=PER_ADDRESS.open_max {
        idle.push(TcpStream::connect(site.address).await.unwrap());
    }
    assert_eq!(idle.last_mut().unwrap().read(&mut [0]).await.unwrap(), 0);
    site.assert_logged(&["WARN", "refused a connection: too many open connections"]);
}
