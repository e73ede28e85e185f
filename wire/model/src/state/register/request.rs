//! A client's request to a register, and its encoding.
//!
//! postcard is positional, so a request cannot gain a field. Its [extension](RequestExtension) is instead a
//! third variant of the byte that holds `retry`. A request without one has the bytes of every release.

use crate::hlc::Hlc;
use crate::id::RequestId;
use crate::types::operation::{Command, TransactionCommand, is_all_or_nothing};
use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Most confirmations in one request.
pub const CONFIRMATIONS_MAX: usize = 1024;

/// A client's commands on one key, which take effect together and in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The request ID, which is the same in all retries.
    pub rid: RequestId,
    /// The client's timestamp at the first attempt. Under the same ID, only a request whose reply is
    /// [kept](Keeping) may get a later one, and only a [repeat](RequestExtension::first_issued_max) an
    /// earlier one.
    pub issued: Hlc,
    /// Whether an earlier attempt may have been proposed. An attempt without this mark must be proposed at
    /// most once.
    pub retry: bool,
    /// The commands; at most [`COMMANDS_MAX`](crate::types::operation::COMMANDS_MAX).
    pub commands: Vec<Command>,
    /// Only for a write in a linearizable keyspace, from protocol 7. Boxed, since most requests have none.
    pub extension: Option<Box<RequestExtension>>,
}

/// The parts of a request that protocol 7 has added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestExtension {
    /// Set if the register must keep the reply until its receiver has confirmed it.
    pub keeping: Option<Keeping>,
    /// The kept replies that the sender no longer needs; at most [`CONFIRMATIONS_MAX`]. They take effect in
    /// any proposal of the request, whatever its verdict.
    pub confirmations: Vec<ReplyConfirmation>,
    /// Whether the request stores only data that its transaction removes from another key. It then runs while
    /// disk space is low. Only a node's own gateway may set it.
    pub is_move: bool,
    /// Whether a `Release` or a `Forget` may wait briefly at the proposer, to share a round with the key's
    /// next request.
    pub is_deferrable: bool,
    /// Set in a *repeat*: a retry whose sender knows the first attempt's timestamp only approximately. That
    /// timestamp lies between [`Request::issued`] and this one.
    pub first_issued_max: Option<Hlc>,
}

/// The period in which a receiver asks for a reply. It changes between attempts only if the receiver's clock
/// was so far ahead that it would end after [`ASKING_MS_MAX`](super::ASKING_MS_MAX), and then moves back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keeping {
    /// The timestamp of the first attempt, or `until` if that is earlier.
    pub first: Hlc,
    /// No attempt with a later timestamp is applied.
    pub until: Hlc,
}

/// A receiver's statement that it has a kept reply, or has stopped asking for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplyConfirmation {
    /// The [hash](RequestId::sequential_hash) of the request ID.
    pub hash: u64,
    /// The greatest timestamp of the request's attempts.
    pub latest: Hlc,
}

impl Request {
    /// A request that only confirms replies. It is idempotent, so it needs no ID or timestamp.
    pub fn confirming(confirmations: Vec<ReplyConfirmation>) -> Request {
        Request {
            rid: RequestId { writer: 0, seq: 0 },
            issued: Hlc::default(),
            retry: false,
            commands: Vec::new(),
            extension: Some(Box::new(RequestExtension { confirmations, ..RequestExtension::default() })),
        }
    }

    /// Whether the request never changes the key's register, and so may be repeated freely.
    #[inline]
    pub fn is_read(&self) -> bool {
        self.extension.is_none() && self.commands.iter().all(Command::is_read)
    }

    /// Whether the request [only confirms replies](Request::confirming).
    pub fn only_confirms(&self) -> bool {
        self.commands.is_empty() && self.extension.is_some()
    }

    /// See [`RequestExtension::keeping`].
    pub fn keeping(&self) -> Option<Keeping> {
        self.extension.as_ref()?.keeping
    }

    /// See [`RequestExtension::confirmations`].
    pub fn confirmations(&self) -> &[ReplyConfirmation] {
        self.extension.as_ref().map_or(&[], |extension| &extension.confirmations)
    }

    /// See [`RequestExtension::first_issued_max`].
    pub fn first_issued_max(&self) -> Option<Hlc> {
        self.extension.as_ref()?.first_issued_max
    }

    /// Removes the extension, for a cluster that cannot decode it.
    ///
    /// Such a cluster would record a repeat under its early timestamp, and could apply the first attempt
    /// after it. A repeat therefore gets a timestamp that every register refuses, and only asks for the
    /// recorded result (I-33).
    pub fn remove_extension(&mut self) {
        if self.first_issued_max().is_some() {
            self.issued = Hlc::default();
        }
        self.extension = None;
    }

    /// See [`RequestExtension::is_move`].
    pub fn is_move(&self) -> bool {
        self.extension.as_ref().is_some_and(|extension| extension.is_move)
    }

    /// See [`RequestExtension::is_deferrable`]. No other request is.
    #[inline]
    pub fn is_deferrable(&self) -> bool {
        use TransactionCommand::{Forget, Release};
        self.extension.as_ref().is_some_and(|extension| extension.is_deferrable)
            && matches!(self.transaction(), Some(Release { .. } | Forget { .. }))
    }

    /// Whether the request is a [`Release`](TransactionCommand::Release).
    pub fn is_release(&self) -> bool {
        matches!(self.transaction(), Some(TransactionCommand::Release { .. }))
    }

    /// Whether the request is a [`Renew`](TransactionCommand::Renew), which needs protocol 7.
    pub fn is_renewal(&self) -> bool {
        matches!(self.transaction(), Some(TransactionCommand::Renew { .. }))
    }

    /// Whether the request adds data to the cluster, and so fails while too few replicas have disk space.
    pub fn adds_data(&self) -> bool {
        !self.is_move() && self.commands.iter().any(Command::stores_data)
    }

    /// The approximate size, in bytes.
    pub fn payload_bytes(&self) -> usize {
        size_of_val(self.commands.as_slice())
            + size_of_val(self.confirmations())
            + self.commands.iter().map(Command::payload_bytes).sum::<usize>()
    }
}

/// Whether the reply to these commands may hold the only copy of the data that they remove. That includes a
/// read before a write, such as `LRANGE` before `LTRIM`. The replies of a transaction's steps never do, since
/// they are provisional.
pub fn hands_over_data(commands: &[Command]) -> bool {
    if matches!(commands.first(), Some(Command::Transaction(_))) {
        return false;
    }
    let mut from_first_read = commands.iter().skip_while(|command| !command.is_read());
    from_first_read.any(|command| !command.is_read()) || commands.iter().any(Command::hands_over_data)
}

/// Whether these commands commit a script or a block, whose client may be owed the data that it has removed.
pub fn commits_block(commands: &[Command]) -> bool {
    use TransactionCommand::{Apply, Commit};
    match commands.first() {
        Some(Command::Transaction(step)) => matches!(**step, Commit { .. } | Apply { .. }),
        _ => is_all_or_nothing(commands),
    }
}

#[derive(Serialize, Deserialize)]
struct Encoded<'a> {
    rid: RequestId,
    issued: Hlc,
    marks: Marks<'a>,
    commands: Cow<'a, [Command]>,
}

/// The first two variants have the bytes of `false` and `true`.
#[derive(Serialize, Deserialize)]
enum Marks<'a> {
    First,
    Retry,
    Extended { retry: bool, extension: Cow<'a, RequestExtension> },
}

impl Serialize for Request {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Request { rid, issued, retry, ref commands, ref extension } = *self;
        let marks = match extension {
            Some(extension) => Marks::Extended { retry, extension: Cow::Borrowed(extension) },
            None if retry => Marks::Retry,
            None => Marks::First,
        };
        Encoded { rid, issued, marks, commands: Cow::Borrowed(commands) }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Request {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Request, D::Error> {
        let Encoded { rid, issued, marks, commands } = Encoded::deserialize(deserializer)?;
        let (retry, extension) = match marks {
            Marks::First => (false, None),
            Marks::Retry => (true, None),
            Marks::Extended { retry, extension } => (retry, Some(Box::new(extension.into_owned()))),
        };
        Ok(Request { rid, issued, retry, commands: commands.into_owned(), extension })
    }
}
