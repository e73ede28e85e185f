//! The messages between a node and the issuer. A connection carries one request and one reply.
//!
//! Each message is JSON, preceded by its length as four big-endian bytes. The TLS handshake negotiates the
//! version. Invariant: a message's length is checked before any memory is allocated for it.

use crate::token::Secret;
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The largest request. An ordinary one has about 1 KiB.
pub(crate) const REQUEST_BYTES_MAX: u32 = 8 << 10;
/// The largest reply, which includes every trusted CA.
pub(crate) const REPLY_BYTES_MAX: u32 = 64 << 10;

/// A request for a certificate.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    pub(crate) proof: Proof,
    /// PKCS#10, in PEM. Its signature proves that the sender holds the key.
    pub(crate) signing_request: String,
}

impl Request {
    /// Parses a request. It discards the parser's message, which may quote the secret.
    pub fn decode(bytes: &[u8]) -> Result<Request, Refusal> {
        serde_json::from_slice(bytes).map_err(|_| Refusal::Malformed)
    }
}

/// What entitles the sender to a certificate.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Proof {
    /// The secret of a join token.
    Token(Secret),
    /// The sender's latest certificate, in PEM.
    Certificate(String),
    /// The secret of a join token, from a member that has missed a CA rotation. An issuer of 0.5.0 refuses it
    /// as malformed.
    MemberToken(Secret),
}

/// The issuer's answer to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reply {
    /// The issuer has signed.
    Issued(Issued),
    /// It has not.
    Refused(Refusal),
}

impl Reply {
    /// Parses a reply. `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Reply> {
        serde_json::from_slice(bytes).ok()
    }
}

/// A node's new certificate, and the CAs that it should trust, in PEM.
#[derive(Debug, Serialize, Deserialize)]
pub struct Issued {
    pub(crate) certificate: String,
    pub(crate) ca: String,
    /// The certificate of the node's gateways, if the issuer has further hosts. Nodes of 0.6.0 ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) gateway: Option<String>,
}

/// Why the issuer signed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The issuer has no token with this secret.
    #[error("the token is unknown; create one with `anser certs token create` in the issuer's directory")]
    UnknownToken,
    /// The token's validity has ended.
    #[error("the token has expired; create another with `anser certs token create`")]
    ExpiredToken,
    /// An operator has revoked the token.
    #[error("the token is revoked; create another with `anser certs token create`")]
    RevokedToken,
    /// The signing request asks for more than the name that the issuer has chosen.
    #[error(
        "the request is for a name or role that is not the node's own; a token must have the node's prefix"
    )]
    ForbiddenName,
    /// The certificate to renew is from another CA, is not a node's, or is for another key.
    #[error("the certificate to renew is not a node certificate of this CA for the requested key")]
    ForeignCertificate,
    /// The key to renew is not a member's.
    #[error("the node is not a member of the cluster")]
    NotMember,
    /// No member answered, so the issuer cannot tell whether the node is one.
    #[error("the issuer reaches no member of the cluster; check the --seeds of `anser certs serve`")]
    ClusterUnreachable,
    /// The request exceeds the size limit.
    #[error("the request is too large")]
    TooLarge,
    /// The request or its signature is invalid.
    #[error("the request is malformed")]
    Malformed,
    /// The issuer could not read its files or sign. Reasons of newer releases also decode as this one.
    #[error("the issuer could not handle the request; see its log")]
    #[serde(other)]
    Failed,
}

/// Reads a message. `None` if it is longer than `bytes_max`.
pub(crate) async fn receive(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
) -> io::Result<Option<Vec<u8>>> {
    let length = stream.read_u32().await?;
    if length > bytes_max {
        return Ok(None);
    }
    let mut bytes = vec![0; length as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(Some(bytes))
}

pub(crate) async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    stream.write_all(&[length.to_be_bytes().as_slice(), json.as_slice()].concat()).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn bytes(message: &impl Serialize) -> String {
        let mut sent = Vec::new();
        send(&mut sent, message).await.unwrap();
        assert_eq!(sent[..4], u32::try_from(sent.len() - 4).unwrap().to_be_bytes());
        String::from_utf8(receive(&mut sent.as_slice(), 200).await.unwrap().unwrap()).unwrap()
    }

    #[tokio::test]
    async fn messages_are_stable() {
        let request = |proof| Request { proof, signing_request: "R".to_owned() };
        assert_eq!(
            bytes(&request(Proof::Token(Secret([1; 32])))).await,
            r#"{"proof":{"token":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE"},"signing_request":"R"}"#
        );
        assert_eq!(
            bytes(&request(Proof::Certificate("C".to_owned()))).await,
            r#"{"proof":{"certificate":"C"},"signing_request":"R"}"#
        );
        assert_eq!(
            bytes(&request(Proof::MemberToken(Secret([1; 32])))).await,
            r#"{"proof":{"member_token":"AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE"},"signing_request":"R"}"#
        );
        for (gateway, golden) in [
            (None, r#"{"issued":{"certificate":"C","ca":"A"}}"#),
            (Some("G".to_owned()), r#"{"issued":{"certificate":"C","ca":"A","gateway":"G"}}"#),
        ] {
            let issued = Issued { certificate: "C".to_owned(), ca: "A".to_owned(), gateway: gateway.clone() };
            assert_eq!(bytes(&Reply::Issued(issued)).await, golden);
            assert!(
                matches!(serde_json::from_str(golden), Ok(Reply::Issued(read)) if read.gateway == gateway)
            );
        }
        assert_eq!(bytes(&Reply::Refused(Refusal::NotMember)).await, r#"{"refused":"not_member"}"#);
        let newer = serde_json::from_str(r#"{"refused":"of_a_newer_release"}"#);
        assert!(matches!(newer, Ok(Reply::Refused(Refusal::Failed))));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_are_refused(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            assert_eq!(Request::decode(&bytes).err(), Some(Refusal::Malformed));
            assert!(Reply::decode(&bytes).is_none());
        }
    }
}
