//! Exchanges and validates the hello, the first message in each direction on every connection.
//!
//! Invariant: a connection is up only after both sides have accepted each other's hello. TLS alone is not
//! enough, because the dialler's handshake completes before the acceptor has verified the dialler's
//! certificate.

use crate::rejection::{CLOSE_REFUSED, DialError, Rejection, reason_of};
use crate::tls::identity::{Identity, Kind};
use anser_model::{ClusterId, Member, NodeId};
use anser_proto::Version;
use anser_proto::hello::{HELLO_BYTES_MAX, Hello, Purpose};
use quinn::{Connection, RecvStream, SendStream};

/// Why the exchange of hellos failed.
pub(crate) enum HelloError {
    /// The connection or stream closed.
    Lost,
    /// The hello is malformed.
    Refused(Rejection),
}

/// The local facts that a remote certificate and hello are checked against.
#[derive(Clone, Copy)]
pub(crate) struct HelloValidator<'a> {
    pub cluster_name: &'a str,
    pub cluster: Option<ClusterId>,
    pub me: NodeId,
    /// The lowest protocol version accepted from a node.
    pub min_version: Version,
}

impl HelloValidator<'_> {
    /// Checks that a dialler's hello matches its certificate and this cluster.
    pub fn check_dialler(self, identity: &Identity, hello: &Hello) -> Result<(), Rejection> {
        self.check_cluster(identity, hello)?;
        match (identity.kind, hello.purpose, hello.member) {
            (
                Kind::Node,
                Purpose::Control | Purpose::Data | Purpose::Bulk | Purpose::Backlog,
                Some(member),
            ) => self.check_node(identity, member),
            (Kind::Client | Kind::Operator, Purpose::Session, None) => Ok(()),
            // `anser leave` connects to a node with that node's own key.
            (Kind::Node, Purpose::Session, None) if identity.node == self.me => Ok(()),
            (
                Kind::Client | Kind::Operator,
                Purpose::Control | Purpose::Data | Purpose::Bulk | Purpose::Backlog,
                _,
            ) => Err(Rejection::NotANode),
            (Kind::Node, _, None)
            | (Kind::Node, Purpose::Session, Some(_))
            | (Kind::Client | Kind::Operator, Purpose::Session, Some(_)) => Err(Rejection::BadHello),
        }
    }

    /// Checks that the acceptor is a node of this cluster, and confirms the purpose that it was dialled for.
    pub fn check_acceptor(
        self,
        identity: &Identity,
        hello: &Hello,
        purpose: Purpose,
    ) -> Result<(), Rejection> {
        self.check_cluster(identity, hello)?;
        match (identity.kind, hello.member) {
            (Kind::Client | Kind::Operator, _) => Err(Rejection::NotANode),
            (Kind::Node, Some(member)) if hello.purpose == purpose => match self.check_node(identity, member)
            {
                Err(Rejection::Oneself) if purpose == Purpose::Session => Ok(()),
                verdict => verdict,
            },
            (Kind::Node, Some(_) | None) => Err(Rejection::BadHello),
        }
    }

    /// Rejects a node whose negotiated version is too old. Clients and operators may use any version.
    pub fn check_version(self, identity: &Identity, version: Version) -> Result<(), Rejection> {
        match identity.kind {
            // `anser leave` is a client with the node's own key, since 0.5.0.
            // That key never passes as a peer.
            Kind::Node if identity.node == self.me && version >= Version::FIVE => Ok(()),
            Kind::Node if version < self.min_version => Err(Rejection::OtherProtocol),
            Kind::Node | Kind::Client | Kind::Operator => Ok(()),
        }
    }

    fn check_cluster(self, identity: &Identity, hello: &Hello) -> Result<(), Rejection> {
        let same_name = hello.cluster_name == self.cluster_name && identity.cluster == self.cluster_name;
        let same_id = match (self.cluster, hello.cluster) {
            (Some(ours), Some(theirs)) => ours == theirs,
            (Some(_), None) | (None, Some(_) | None) => true,
        };
        if same_name && same_id { Ok(()) } else { Err(Rejection::OtherCluster) }
    }

    fn check_node(self, identity: &Identity, member: Member) -> Result<(), Rejection> {
        if member.node != identity.node {
            Err(Rejection::OtherNode)
        } else if member.node == self.me {
            Err(Rejection::Oneself)
        } else {
            Ok(())
        }
    }
}

/// Writes a hello, prefixed with its length.
pub(crate) async fn send_hello(stream: &mut SendStream, hello: &Hello) -> Result<(), HelloError> {
    let bytes = hello.encode().map_err(|_| HelloError::Refused(Rejection::BadHello))?;
    let length = u16::try_from(bytes.len()).map_err(|_| HelloError::Refused(Rejection::BadHello))?;
    stream.write_all(&length.to_le_bytes()).await.map_err(|_| HelloError::Lost)?;
    stream.write_all(&bytes).await.map_err(|_| HelloError::Lost)
}

/// Reads the remote side's hello. The caller limits the time of the whole handshake.
pub(crate) async fn receive_hello(stream: &mut RecvStream) -> Result<Hello, HelloError> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).await.map_err(|_| HelloError::Lost)?;
    let length = usize::from(u16::from_le_bytes(length));
    if length > HELLO_BYTES_MAX {
        return Err(HelloError::Refused(Rejection::BadHello));
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await.map_err(|_| HelloError::Lost)?;
    Hello::decode(&bytes).map_err(|_| HelloError::Refused(Rejection::BadHello))
}

/// Closes a connection and sends the reason to the remote side.
pub(crate) fn refuse(connection: &Connection, why: Rejection) {
    connection.close(CLOSE_REFUSED, why.words().as_bytes());
}

/// The reason, for logs and metrics, why a connection closed during its handshake.
pub(crate) fn failure_reason(connection: &Connection) -> &'static str {
    connection.close_reason().as_ref().map_or("handshake failed", reason_of)
}

/// Converts a failed exchange of hellos into the dialler's error, and closes the connection if the hello was
/// invalid.
pub(crate) fn dial_failure(connection: &Connection, error: HelloError) -> DialError {
    let address = connection.remote_address();
    match error {
        HelloError::Refused(why) => {
            refuse(connection, why);
            DialError::RefusedByUs { address, why }
        }
        HelloError::Lost => match connection.close_reason() {
            Some(reason) => DialError::of_connection(address, &reason),
            None => DialError::Closed { address, why: "the stream was closed before the hello".to_owned() },
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::DirectoryId;

    fn node(id: u8) -> NodeId {
        NodeId([id; 16])
    }

    #[test]
    fn upgraded_node_accepts_an_older_leave_command_but_no_older_peer() {
        let local =
            HelloValidator { cluster_name: "prod", cluster: None, me: node(1), min_version: Version::SEVEN };
        let holder =
            |id| Identity { cluster: "prod".into(), kind: Kind::Node, name: "n".into(), node: node(id) };
        assert_eq!(local.check_version(&holder(1), Version::FIVE), Ok(()));
        assert_eq!(local.check_version(&holder(1), Version::FOUR), Err(Rejection::OtherProtocol));
        assert_eq!(local.check_version(&holder(2), Version::SIX), Err(Rejection::OtherProtocol));
    }

    #[test]
    fn hello_must_match_the_certificate_and_the_cluster() {
        let identity = |kind| Identity { cluster: "prod".into(), kind, name: "n2".into(), node: node(2) };
        let member = |id| Some(Member { node: node(id), folder: DirectoryId([7; 16]) });
        let hello = |purpose, member| Hello {
            cluster_name: "prod".into(),
            cluster: None,
            member,
            boot: 1,
            purpose,
            bulk_port: None,
        };
        let local = HelloValidator {
            cluster_name: "prod",
            cluster: Some(ClusterId([1; 16])),
            me: node(1),
            min_version: Version::OLDEST,
        };
        use Purpose::{Control, Session};
        let cases = [
            (Kind::Node, hello(Control, member(2)), Ok(())),
            (Kind::Client, hello(Session, None), Ok(())),
            (Kind::Operator, hello(Session, None), Ok(())),
            (Kind::Node, hello(Control, member(3)), Err(Rejection::OtherNode)),
            (Kind::Node, hello(Control, None), Err(Rejection::BadHello)),
            (Kind::Node, hello(Session, None), Err(Rejection::BadHello)),
            (Kind::Client, hello(Control, member(2)), Err(Rejection::NotANode)),
            (Kind::Client, hello(Session, member(2)), Err(Rejection::BadHello)),
            (
                Kind::Node,
                Hello { cluster: Some(ClusterId([2; 16])), ..hello(Control, member(2)) },
                Err(Rejection::OtherCluster),
            ),
            (Kind::Node, Hello { cluster: Some(ClusterId([1; 16])), ..hello(Control, member(2)) }, Ok(())),
            (
                Kind::Node,
                Hello { cluster_name: "test".into(), ..hello(Control, member(2)) },
                Err(Rejection::OtherCluster),
            ),
        ];
        for (kind, hello, expected) in cases {
            assert_eq!(local.check_dialler(&identity(kind), &hello), expected, "{kind} {hello:?}");
        }
        let oneself = HelloValidator { me: node(2), ..local };
        assert_eq!(
            oneself.check_dialler(&identity(Kind::Node), &hello(Control, member(2))),
            Err(Rejection::Oneself)
        );
        assert_eq!(oneself.check_dialler(&identity(Kind::Node), &hello(Session, None)), Ok(()));
        for (purpose, expected) in [(Session, Ok(())), (Control, Err(Rejection::Oneself))] {
            let own_hello = hello(purpose, member(2));
            assert_eq!(oneself.check_acceptor(&identity(Kind::Node), &own_hello, purpose), expected);
        }
        let answers =
            |kind, purpose, member| local.check_acceptor(&identity(kind), &hello(purpose, member), Session);
        assert_eq!(answers(Kind::Node, Session, member(2)), Ok(()));
        assert_eq!(answers(Kind::Node, Control, member(2)), Err(Rejection::BadHello));
        assert_eq!(answers(Kind::Node, Session, None), Err(Rejection::BadHello));
        assert_eq!(answers(Kind::Operator, Session, None), Err(Rejection::NotANode));
    }
}
