//! Issues certificates: a cluster's CA, and leaf certificates for its nodes, clients and operators.
//!
//! All input and output is PEM text. Keys are Ed25519, randomly generated and never derived. Deliberately
//! absent: file I/O.

use crate::tls::hosts::{CertifiedHost, hosts_of};
use crate::tls::identity::{Identity, Kind, NAME_BYTES_MAX, dns_name, is_name, uri};
use crate::tls::pem;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, SanType, SubjectPublicKeyInfo,
};
use rustls_pki_types::CertificateDer;
use std::net::IpAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The bytes that precede the seed in version 1 of the PKCS#8 encoding of an Ed25519 key.
const PKCS8_HEAD: [u8; 16] = [48, 46, 2, 1, 0, 48, 5, 6, 3, 43, 101, 112, 4, 34, 4, 32];
/// The place of the seed, in both versions of that encoding.
const PKCS8_SEED: Range<usize> = 16..48;

/// Validity of a CA certificate, in days.
pub const CA_DAYS: u32 = 3650;
/// Default validity of a leaf certificate, in days.
pub const LEAF_DAYS: u32 = 365;
/// Longest validity that can be requested, in days.
pub const DAYS_MAX: u32 = 36_500;
/// Certificates are backdated by this many seconds to tolerate clock skew.
const BACKDATED_S: u64 = 3600;
const DAY_S: u64 = 86_400;
/// A CA's common name is the cluster name followed by this suffix.
const CA_SUFFIX: &str = " authority";

/// A certificate and its private key, in PEM.
#[derive(Clone)]
pub struct PemPair {
    /// The X.509 certificate.
    pub certificate: String,
    /// The private key, PKCS#8.
    pub key: String,
}

/// Why a certificate could not be issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The name of the cluster or holder is invalid.
    #[error("{0:?} is not a valid name: use 1 to {NAME_BYTES_MAX} of the characters a-z, 0-9 and -")]
    Name(String),
    /// The requested validity is out of range.
    #[error("the validity must be 1 to {DAYS_MAX} days, not {0}")]
    Days(u32),
    /// The CA, or the certificate or key to renew, is unusable.
    #[error("cannot use the {input}: {why}")]
    Unusable {
        /// The input, such as `"CA's key"`.
        input: &'static str,
        /// The reason.
        why: String,
    },
    /// Key generation or signing failed.
    #[error("cannot generate the certificate: {0}")]
    Generation(String),
}

/// Creates a self-signed CA for `cluster`.
pub fn create_ca(cluster: &str) -> Result<PemPair, CertificateError> {
    let mut params = params_valid_for(CA_DAYS)?;
    params.distinguished_name.push(DnType::CommonName, format!("{}{CA_SUFFIX}", name(cluster)?));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = portable_key().map_err(generation_failed)?;
    let certificate = params.self_signed(&key).map_err(generation_failed)?;
    Ok(PemPair { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Issues a leaf certificate with a new key. A node's certificate allows both server and client
/// authentication; a client's or operator's allows only the latter.
pub fn issue(
    ca_certificate: &str,
    ca_key: &str,
    cluster: &str,
    kind: Kind,
    holder: &str,
    days: u32,
) -> Result<PemPair, CertificateError> {
    let issuer = issuer(ca_certificate, ca_key)?;
    let params = leaf_params(cluster, kind, holder, days)?;
    let key = portable_key().map_err(generation_failed)?;
    let certificate = params.signed_by(&key, &issuer).map_err(generation_failed)?;
    Ok(PemPair { certificate: certificate.pem(), key: key.serialize_pem() })
}

/// Like [`issue`], for an existing key, and the cluster of the CA.
pub fn certify(
    ca: &PemPair,
    kind: Kind,
    holder: &str,
    key: &str,
    days: u32,
) -> Result<String, CertificateError> {
    let issuer = issuer(&ca.certificate, &ca.key)?;
    let params = leaf_params(&cluster_of_ca(&ca.certificate)?, kind, holder, days)?;
    let key = key_pair("key", key)?;
    Ok(params.signed_by(&key, &issuer).map_err(generation_failed)?.pem())
}

/// Issues a node's certificate for a key that stays with the node. `public_key` is a `SubjectPublicKeyInfo`
/// in DER.
pub fn certify_node(
    ca: &PemPair,
    holder: &str,
    public_key: &[u8],
    validity: Range<SystemTime>,
) -> Result<String, CertificateError> {
    let issuer = issuer(&ca.certificate, &ca.key)?;
    let mut params = leaf_params(&cluster_of_ca(&ca.certificate)?, Kind::Node, holder, LEAF_DAYS)?;
    params.not_before = validity.start.into();
    params.not_after = validity.end.into();
    let key = SubjectPublicKeyInfo::from_der(public_key).map_err(|error| unusable("public key", error))?;
    Ok(params.signed_by(&key, &issuer).map_err(generation_failed)?.pem())
}

/// Issues a node's certificate again, with these IP addresses in place of any that it has. Every release
/// accepts them. The caller vouches for `node_certificate`, which is not verified.
pub fn certify_addresses(
    ca: &PemPair,
    node_certificate: &str,
    addresses: &[IpAddr],
) -> Result<String, CertificateError> {
    let (mut params, key) = params_like(node_certificate)?;
    let addresses = addresses.iter().map(|address| SanType::IpAddress(address.to_canonical()));
    params.subject_alt_names.extend(addresses);
    let issuer = issuer(&ca.certificate, &ca.key)?;
    Ok(params.signed_by(&key, &issuer).map_err(generation_failed)?.pem())
}

/// Issues the certificate of a node's gateways. It has the key, the validity and the hosts of
/// `node_certificate`, which is not verified, and also names `hosts`.
///
/// Host names need this second certificate, since clients up to 0.4.0 refuse a node with several. It has no
/// identity, so the cluster accepts it for nothing.
pub fn certify_gateway(
    ca: &PemPair,
    node_certificate: &str,
    hosts: &[CertifiedHost],
) -> Result<String, CertificateError> {
    let (mut params, key) = params_like(node_certificate)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.subject_alt_names.clear();
    for host in hosts_of(node_certificate).iter().chain(hosts) {
        let name = host.alternative_name().map_err(generation_failed)?;
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    let issuer = issuer(&ca.certificate, &ca.key)?;
    Ok(params.signed_by(&key, &issuer).map_err(generation_failed)?.pem())
}

/// The identity and the validity of a node's certificate, and its public key.
fn params_like(certificate: &str) -> Result<(CertificateParams, SubjectPublicKeyInfo), CertificateError> {
    const INPUT: &str = "node's certificate";
    let holder = identity_of(certificate).map_err(|why| unusable(INPUT, why))?;
    if holder.kind != Kind::Node {
        return Err(unusable(INPUT, format!("it belongs to {} {}", holder.kind, holder.name)));
    }
    let chain = pem::chain(certificate.as_bytes()).unwrap_or_default();
    let leaf = chain.first().and_then(|leaf| X509Certificate::from_der(leaf).ok());
    let (_, leaf) = leaf.ok_or_else(|| unusable(INPUT, "not a valid X.509 certificate"))?;
    let mut params = leaf_params(&holder.cluster, Kind::Node, &holder.name, LEAF_DAYS)?;
    params.not_before = leaf.validity().not_before.to_datetime();
    params.not_after = leaf.validity().not_after.to_datetime();
    let key = SubjectPublicKeyInfo::from_der(leaf.public_key().raw).map_err(|why| unusable(INPUT, why))?;
    Ok((params, key))
}

/// Generates a private key, in PEM.
pub fn generate_key() -> Result<String, CertificateError> {
    Ok(portable_key().map_err(generation_failed)?.serialize_pem())
}

/// Issues a new certificate for the holder and key of `leaf`, so that its identity is unchanged. It keeps
/// the IP addresses. The old certificate may have expired.
pub fn renew(
    ca_certificate: &str,
    ca_key: &str,
    leaf: &PemPair,
    days: u32,
) -> Result<String, CertificateError> {
    renew_until(ca_certificate, ca_key, leaf, params_valid_for(days)?.not_after.into())
}

/// Like [`renew`], with an exact expiry time.
pub fn renew_until(
    ca_certificate: &str,
    ca_key: &str,
    leaf: &PemPair,
    expires: SystemTime,
) -> Result<String, CertificateError> {
    let issuer = issuer(ca_certificate, ca_key)?;
    let holder = identity_of(&leaf.certificate).map_err(|why| unusable("certificate to renew", why))?;
    if cluster_of_ca(ca_certificate)? != holder.cluster {
        let why = format!("it belongs to cluster {}, and the CA to another cluster", holder.cluster);
        return Err(unusable("certificate to renew", why));
    }
    let key = key_pair("key to renew", &leaf.key)?;
    let mut params = leaf_params(&holder.cluster, holder.kind, &holder.name, LEAF_DAYS)?;
    params.not_after = expires.into();
    let hosts = hosts_of(&leaf.certificate);
    params.subject_alt_names.extend(hosts.iter().filter_map(CertifiedHost::address).map(SanType::IpAddress));
    let certificate = params.signed_by(&key, &issuer).map_err(generation_failed)?.pem();
    match identity_of(&certificate) {
        Ok(renewed) if renewed == holder => Ok(certificate),
        Ok(_) | Err(_) => Err(unusable("key to renew", "it does not match the certificate")),
    }
}

fn issuer(ca_certificate: &str, ca_key: &str) -> Result<Issuer<'static, KeyPair>, CertificateError> {
    let ca = signing_ca(ca_certificate, ca_key)?;
    let ca_key = key_pair("CA's key", ca_key)?;
    Issuer::from_ca_cert_der(&ca, ca_key).map_err(|error| unusable("CA's certificate", error))
}

/// The certificate that belongs to `ca_key`. During a rotation, `ca_certificate` holds several CAs.
pub fn signing_ca(ca_certificate: &str, ca_key: &str) -> Result<CertificateDer<'static>, CertificateError> {
    let ca_key = key_pair("CA's key", ca_key)?;
    let has_key = |der: &CertificateDer<'_>| {
        X509Certificate::from_der(der)
            .is_ok_and(|(_, ca)| *ca.public_key().subject_public_key.data == *ca_key.public_key_raw())
    };
    let found = ca_certificates(ca_certificate)?.into_iter().find(has_key);
    found.ok_or_else(|| unusable("CA's key", "it does not match the certificate"))
}

fn ca_certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    pem::certificates(text.as_bytes()).map_err(|why| unusable("CA's certificate", format!("it {why}")))
}

fn key_pair(input: &'static str, text: &str) -> Result<KeyPair, CertificateError> {
    let der = pem::private_key(text.as_bytes()).map_err(|why| unusable(input, format!("it {why}")))?;
    KeyPair::try_from(&der).map_err(|error| unusable(input, error))
}

fn certificates_in(text: &str) -> impl Iterator<Item = CertificateDer<'static>> {
    pem::certificates(text.as_bytes()).unwrap_or_default().into_iter()
}

/// Whether two PEM texts have a certificate in common.
pub fn share_a_certificate(one: &str, other: &str) -> bool {
    certificates_in(one).any(|der| certificates_in(other).any(|candidate| candidate == der))
}

fn unusable(input: &'static str, why: impl ToString) -> CertificateError {
    CertificateError::Unusable { input, why: why.to_string() }
}

/// Reads the identity from a leaf certificate, without verifying it.
pub fn identity_of(certificate: &str) -> Result<Identity, String> {
    let chain = pem::chain(certificate.as_bytes()).map_err(|why| format!("it {why}"))?;
    let leaf = chain.first().ok_or("it contains no certificate")?;
    Identity::of_certificate(leaf).map_err(|error| error.to_string())
}

fn leaf_params(
    cluster: &str,
    kind: Kind,
    holder: &str,
    days: u32,
) -> Result<CertificateParams, CertificateError> {
    let cluster = name(cluster)?;
    let holder = name(holder)?;
    let mut params = params_valid_for(days)?;
    params.distinguished_name.push(DnType::CommonName, dns_name(cluster, holder));
    params.subject_alt_names = vec![
        SanType::DnsName(dns_name(cluster, holder).try_into().map_err(generation_failed)?),
        SanType::URI(uri(cluster, kind, holder).try_into().map_err(generation_failed)?),
    ];
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match kind {
        Kind::Node => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        Kind::Client | Kind::Operator => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Reads the cluster name from a CA certificate.
pub fn cluster_of_ca(certificate: &str) -> Result<String, CertificateError> {
    let unusable = |why| unusable("CA's certificate", why);
    let der = ca_certificates(certificate)?.into_iter().next().ok_or_else(|| unusable("it is empty"))?;
    let (_, read) =
        X509Certificate::from_der(der.as_ref()).map_err(|_| unusable("not a valid X.509 certificate"))?;
    let names = read.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    let cluster = names.filter_map(|name| name.strip_suffix(CA_SUFFIX)).find(|cluster| is_name(cluster));
    cluster
        .map(str::to_owned)
        .ok_or_else(|| unusable("it contains no cluster name; create a CA with `anser certs ca`"))
}

/// Issues a leaf certificate that has already expired.
#[cfg(test)]
pub(crate) fn issue_expired(ca: &PemPair, cluster: &str, kind: Kind, holder: &str) -> PemPair {
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, KeyPair::from_pem(&ca.key).unwrap()).unwrap();
    let mut params = leaf_params(cluster, kind, holder, 1).unwrap();
    params.not_before = (SystemTime::now() - Duration::from_secs(2 * DAY_S)).into();
    params.not_after = (SystemTime::now() - Duration::from_secs(DAY_S)).into();
    let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
    PemPair { certificate: params.signed_by(&key, &issuer).unwrap().pem(), key: key.serialize_pem() }
}

/// Issues a leaf certificate whose key is derived from `seed`, so that every run has the same identity.
#[cfg(test)]
pub(crate) fn issue_seeded(ca: &PemPair, cluster: &str, kind: Kind, holder: &str, seed: [u8; 32]) -> PemPair {
    let key = key_of_seed(&seed).unwrap();
    let issuer = issuer(&ca.certificate, &ca.key).unwrap();
    let leaf = leaf_params(cluster, kind, holder, LEAF_DAYS).unwrap().signed_by(&key, &issuer).unwrap();
    PemPair { certificate: leaf.pem(), key: key.serialize_pem() }
}

/// Generates a key in version 1 of PKCS#8. Not version 2, which `ring` writes, since OpenSSL 3.0 cannot read
/// it, and most Redis clients use OpenSSL.
fn portable_key() -> Result<KeyPair, rcgen::Error> {
    let generated = KeyPair::generate_for(&PKCS_ED25519)?;
    let key = key_of_seed(generated.serialized_der().get(PKCS8_SEED).unwrap_or_default())?;
    // Equal public keys prove that those bytes were the seed.
    if key.public_key_raw() == generated.public_key_raw() {
        Ok(key)
    } else {
        Err(rcgen::Error::CouldNotParseKeyPair)
    }
}

fn key_of_seed(seed: &[u8]) -> Result<KeyPair, rcgen::Error> {
    let der = rustls_pki_types::PrivatePkcs8KeyDer::from([PKCS8_HEAD.as_slice(), seed].concat());
    KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519)
}

fn name(text: &str) -> Result<&str, CertificateError> {
    if is_name(text) { Ok(text) } else { Err(CertificateError::Name(text.to_owned())) }
}

fn params_valid_for(days: u32) -> Result<CertificateParams, CertificateError> {
    if !(1..=DAYS_MAX).contains(&days) {
        return Err(CertificateError::Days(days));
    }
    let now = SystemTime::now();
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = (now - Duration::from_secs(BACKDATED_S)).into();
    params.not_after = (now + Duration::from_secs(u64::from(days) * DAY_S)).into();
    Ok(params)
}

fn generation_failed(error: rcgen::Error) -> CertificateError {
    CertificateError::Generation(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::identity::CertificateInfo;
    use rustls_pki_types::{CertificateDer, pem::PemObject};

    #[test]
    fn keys_have_the_encoding_that_openssl_reads() {
        let ca = create_ca("prod").unwrap();
        let leaf = issue(&ca.certificate, &ca.key, "prod", Kind::Client, "web", 10).unwrap();
        for key in [ca.key, leaf.key, generate_key().unwrap()] {
            let der = rustls_pki_types::PrivatePkcs8KeyDer::from_pem_slice(key.as_bytes()).unwrap();
            let der = der.secret_pkcs8_der();
            assert!(der.starts_with(&PKCS8_HEAD) && der.len() == PKCS8_SEED.end);
        }
    }

    #[test]
    fn leaf_certificate_carries_holder_and_key() {
        let ca = create_ca("prod").unwrap();
        for kind in Kind::ALL {
            let leaf = issue(&ca.certificate, &ca.key, "prod", kind, "n1", 10).unwrap();
            let der = CertificateDer::from_pem_slice(leaf.certificate.as_bytes()).unwrap();
            let info = CertificateInfo::of_certificate(&der).unwrap();
            let Identity { cluster, kind: read, name, node } = info.identity.clone();
            assert_eq!((cluster.as_str(), read, name.as_str()), ("prod", kind, "n1"));
            let other = issue(&ca.certificate, &ca.key, "prod", kind, "n1", 10).unwrap();
            let other = CertificateDer::from_pem_slice(other.certificate.as_bytes()).unwrap();
            assert_ne!(Identity::of_certificate(&other).unwrap().node, node, "a new key gives a new node ID");
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
            assert!((now + 9 * 86_400..=now + 10 * 86_400).contains(&info.expires_at_s));
        }
    }

    #[test]
    fn renewal_keeps_the_identity() {
        let ca = create_ca("prod").unwrap();
        let old = issue_expired(&ca, "prod", Kind::Node, "n1");
        let renewed = renew(&ca.certificate, &ca.key, &old, 10).unwrap();
        assert_ne!(renewed, old.certificate);
        assert_eq!(identity_of(&renewed), identity_of(&old.certificate));

        let refusal = |ca: &PemPair, leaf: &PemPair| {
            renew(&ca.certificate, &ca.key, leaf, 10).err().unwrap().to_string()
        };
        let other = issue(&ca.certificate, &ca.key, "prod", Kind::Node, "n1", 10).unwrap();
        let mixed = PemPair { key: other.key, ..old.clone() };
        assert!(refusal(&ca, &mixed).contains("does not match the certificate"));
        assert!(refusal(&create_ca("test").unwrap(), &old).contains("cluster prod"));
        let broken = PemPair { certificate: "nonsense".to_owned(), ..old };
        assert!(refusal(&ca, &broken).contains("no certificate in PEM format"));
    }

    #[test]
    fn node_keeps_one_dns_name_and_only_its_gateway_has_more() {
        let hosts = |certificate: &str| -> Vec<String> {
            hosts_of(certificate).iter().map(ToString::to_string).collect()
        };
        let ca = create_ca("prod").unwrap();
        let plain = issue(&ca.certificate, &ca.key, "prod", Kind::Node, "n1", 10).unwrap();
        let addresses = ["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()];
        let certificate = certify_addresses(&ca, &plain.certificate, &addresses).unwrap();
        assert_eq!(identity_of(&certificate), identity_of(&plain.certificate));
        let node = renew(&ca.certificate, &ca.key, &PemPair { certificate, ..plain }, 10).unwrap();
        assert_eq!(hosts(&node), ["n1.prod", "10.0.0.1", "fd00::1"]);

        let further = ["db.example.com".parse().unwrap(), "10.0.0.1".parse().unwrap()];
        let gateway = certify_gateway(&ca, &node, &further).unwrap();
        assert_eq!(hosts(&gateway), ["n1.prod", "10.0.0.1", "fd00::1", "db.example.com"]);
        assert!(identity_of(&gateway).is_err());

        let client = issue(&ca.certificate, &ca.key, "prod", Kind::Client, "web", 10).unwrap();
        let error = certify_gateway(&ca, &client.certificate, &further).unwrap_err();
        assert!(error.to_string().contains("client web"), "{error}");
    }

    #[test]
    fn key_of_another_ca_issues_nothing() {
        let old = create_ca("prod").unwrap();
        let new = create_ca("prod").unwrap();
        let error = issue(&old.certificate, &new.key, "prod", Kind::Node, "n1", 1).err().unwrap();
        assert!(error.to_string().contains("does not match"), "{error}");
        let both = old.certificate.clone() + &new.certificate;
        assert!(issue(&both, &new.key, "prod", Kind::Node, "n1", 1).is_ok());
        assert!(share_a_certificate(&both, &new.certificate));
        assert!(!share_a_certificate(&old.certificate, &new.certificate));
    }

    #[test]
    fn invalid_parameters_are_rejected() {
        let ca = create_ca("prod").unwrap();
        let error_of = |cluster, name, days| {
            issue(&ca.certificate, &ca.key, cluster, Kind::Node, name, days).err().unwrap().to_string()
        };
        assert!(error_of("prod", "", 1).contains("not a valid name"));
        assert!(error_of("Prod", "a", 1).contains("not a valid name"));
        assert!(error_of("prod", "a.b", 1).contains("not a valid name"));
        assert!(error_of("prod", "a", 0).contains("days"));
        assert!(create_ca("a/b").is_err());
        let broken = issue(&ca.certificate, "nonsense", "prod", Kind::Node, "a", 1).err().unwrap();
        assert!(broken.to_string().contains("CA's key"), "{broken}");
        let broken = issue("nonsense", &ca.key, "prod", Kind::Node, "a", 1).err().unwrap();
        assert!(broken.to_string().contains("CA's certificate"), "{broken}");
    }
}
