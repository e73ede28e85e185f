//! Creates and verifies certificate signing requests (PKCS#10).
//!
//! Invariant: only the public key of a request reaches the certificate. Its names are only compared.

use crate::protocol::Refusal;
use anser_model::NodeId;
use anser_quic::Identity;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, IsCa, KeyPair, PKCS_ED25519,
    PublicKeyData as _, SanType,
};

/// Creates a request for a private key. A node that has a name asks to keep it.
pub(crate) fn create(key: &str, holder: Option<&Identity>) -> Result<String, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if let Some(holder) = holder {
        params.subject_alt_names.push(SanType::URI(holder.uri().try_into()?));
    }
    params.serialize_request(&KeyPair::from_pem(key)?)?.pem()
}

/// A request whose signature is valid.
pub(crate) struct SigningRequest {
    /// A `SubjectPublicKeyInfo` in DER.
    pub(crate) public_key: Vec<u8>,
    params: CertificateParams,
}

impl SigningRequest {
    pub(crate) fn verify(pem: &str) -> Result<SigningRequest, Refusal> {
        let request = CertificateSigningRequestParams::from_pem(pem).map_err(|_| Refusal::Malformed)?;
        if *request.public_key.algorithm() != PKCS_ED25519 {
            return Err(Refusal::Malformed);
        }
        Ok(SigningRequest {
            public_key: request.public_key.subject_public_key_info(),
            params: request.params,
        })
    }

    /// The ID of the node that holds the key.
    pub(crate) fn node(&self) -> NodeId {
        NodeId::of_public_key(&self.public_key)
    }

    /// The first thing that the request asks for beyond the certificate of `holder`.
    pub(crate) fn excess(&self, holder: &Identity) -> Option<String> {
        if matches!(self.params.is_ca, IsCa::Ca(_)) {
            return Some("a CA certificate".to_owned());
        }
        self.params.subject_alt_names.iter().find_map(|name| match name {
            SanType::URI(uri) => (uri.as_str() != holder.uri()).then(|| uri.as_str().to_owned()),
            SanType::DnsName(dns) => (dns.as_str() != holder.dns_name()).then(|| dns.as_str().to_owned()),
            other => Some(format!("{other:?}")),
        })
    }
}
