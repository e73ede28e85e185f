//! The addresses and host names in a certificate, by which stock TLS clients verify a gateway.
//!
//! Invariant: no host is in the domain `invalid`, which has the name by which nodes recognize the issuer.

use crate::host_port::HostPort;
use crate::tls::pem;
use rcgen::SanType;
use rustls_pki_types::DnsName;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// An IP address, a host name, or `*.DOMAIN` for the names directly below a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertifiedHost(Host);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Host {
    Address(IpAddr),
    /// In lower case, without a final dot.
    Name(String),
}

/// The error from parsing an invalid [`CertifiedHost`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a certificate cannot name {0:?}; give the host that clients connect to, without a port, such as \
     10.0.0.1, db.example.com or *.db.example.com"
)]
#[non_exhaustive]
pub struct BadCertifiedHost(String);

impl CertifiedHost {
    /// The host of `place`, if a certificate can name it.
    pub fn of(place: &HostPort) -> Option<CertifiedHost> {
        match place.address() {
            Some(address) => address.ip().to_string().parse().ok(),
            None => place.to_string().rsplit_once(':')?.0.parse().ok(),
        }
    }

    /// The IP address, or `None` for a name.
    pub fn address(&self) -> Option<IpAddr> {
        match self.0 {
            Host::Address(address) => Some(address),
            Host::Name(_) => None,
        }
    }

    pub(super) fn alternative_name(&self) -> Result<SanType, rcgen::Error> {
        Ok(match &self.0 {
            Host::Address(address) => SanType::IpAddress(*address),
            Host::Name(name) => SanType::DnsName(name.as_str().try_into()?),
        })
    }
}

impl From<IpAddr> for CertifiedHost {
    fn from(address: IpAddr) -> CertifiedHost {
        // A socket of both families reports an IPv4 peer as a mapped address, which no client would match.
        CertifiedHost(Host::Address(address.to_canonical()))
    }
}

impl FromStr for CertifiedHost {
    type Err = BadCertifiedHost;

    fn from_str(text: &str) -> Result<CertifiedHost, BadCertifiedHost> {
        let bad = || BadCertifiedHost(text.to_owned());
        if let Ok(address) = text.parse::<IpAddr>() {
            return if address.is_unspecified() { Err(bad()) } else { Ok(address.into()) };
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_valid = match name.strip_prefix("*.") {
            // Clients ignore a wildcard directly below a top-level domain.
            Some(domain) => domain.contains('.') && is_host_name(domain),
            None => is_host_name(&name),
        };
        if is_valid { Ok(CertifiedHost(Host::Name(name))) } else { Err(bad()) }
    }
}

fn is_host_name(name: &str) -> bool {
    DnsName::try_from(name).is_ok() && !matches!(name.rsplit('.').next(), Some("" | "invalid"))
}

impl fmt::Display for CertifiedHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Host::Address(address) => write!(f, "{address}"),
            Host::Name(name) => f.write_str(name),
        }
    }
}

/// The hosts that a PEM certificate names, without verifying it. A text without a certificate names none.
pub fn hosts_of(certificate: &str) -> Vec<CertifiedHost> {
    let chain = pem::chain(certificate.as_bytes()).unwrap_or_default();
    let Some(Ok((_, leaf))) = chain.first().map(|leaf| X509Certificate::from_der(leaf)) else {
        return Vec::new();
    };
    let Ok(Some(names)) = leaf.subject_alternative_name() else { return Vec::new() };
    names.value.general_names.iter().filter_map(host_of).collect()
}

fn host_of(name: &GeneralName<'_>) -> Option<CertifiedHost> {
    match name {
        GeneralName::DNSName(name) => name.parse().ok(),
        GeneralName::IPAddress(bytes) => {
            let version_4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = version_4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(CertifiedHost::from)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalized() {
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("fd00::1", "fd00::1"),
            ("DB.Example.com.", "db.example.com"),
            ("*.db.example.com", "*.db.example.com"),
            ("localhost", "localhost"),
        ] {
            assert_eq!(text.parse::<CertifiedHost>().unwrap().to_string(), expected);
        }
        for (place, expected) in [("[::1]:7400", "::1"), ("db.example.com:7400", "db.example.com")] {
            assert_eq!(CertifiedHost::of(&place.parse().unwrap()).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn unusable_hosts_and_the_name_of_the_issuer_are_refused() {
        for text in [
            "",
            "*",
            "*.com",
            "a.*.example.com",
            "0.0.0.0",
            "10.0.0.256",
            "10.0.0.0/8",
            "db.example.com:6379",
            "issuer.anser.invalid",
            "issuer.anser.INVALID.",
            "issuer.anser.invalid..",
            "*.anser.invalid",
        ] {
            assert!(text.parse::<CertifiedHost>().is_err(), "{text}");
        }
    }
}
