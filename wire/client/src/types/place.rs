//! The key and the options that a typed handle holds, and the calls that apply to every type.

use super::reply;
use crate::codec::{Codec, Encode, IntoBytes};
use crate::error::{Error, Result, unexpected};
use crate::handle::HandleCore;
use crate::options::{Options, WriteExpiry};
use crate::request::Operation;
use crate::request::operation::{Finish, Unfit};
use anser_model::types::operation::{Command, Comparison, KeyCommand, Presence, Reply};
use anser_model::{Key, KeyspaceName};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A key in a keyspace.
#[derive(Clone)]
pub(super) struct Place {
    target: Arc<HandleCore>,
    key: Result<Key>,
}

impl Place {
    pub fn new(target: &Arc<HandleCore>, key: impl IntoBytes) -> Place {
        Place { target: Arc::clone(target), key: Key::new(key.into_bytes()).map_err(Error::from) }
    }

    pub fn options(&mut self) -> &mut Options {
        &mut Arc::make_mut(&mut self.target).options
    }

    /// A request for a command, or for the error with which its arguments were refused.
    pub fn request<T>(&self, command: Result<Command>, finish: Finish<T>) -> Operation<T> {
        Operation::new(&self.target, self.key.clone().and_then(|key| Ok((key, command?))), finish)
    }

    pub fn names(&self) -> Result<(&KeyspaceName, &Key)> {
        Ok((self.target.name()?, self.key.as_ref().map_err(Error::clone)?))
    }

    pub fn is_linearizable(&self) -> bool {
        self.target.name().is_ok_and(|name| self.target.client.shared.view().is_linearizable(name))
    }

    /// Runs commands in one step, without the handle's TTL, and returns rejections as replies.
    pub async fn run<const N: usize>(&self, commands: [Command; N]) -> Result<[Reply; N]> {
        let (keyspace, key) = self.names()?;
        let replies =
            self.target.client.shared.run_typed(keyspace, key, &commands, self.target.options).await?;
        Ok(replies.try_into().unwrap_or_else(|_| unreachable!("each command has one reply")))
    }

    /// The error for a rejection, or for the reply to another command.
    pub fn error_of(&self, reply: Reply, is_write: bool) -> Error {
        match (self.names(), reply) {
            (Ok((keyspace, key)), Reply::Rejected(why)) => Error::rejected(keyspace, key, why),
            (_, other) => unexpected(&other, is_write),
        }
    }

    pub fn exists(&self) -> Operation<bool> {
        self.request(Ok(Command::Key(KeyCommand::Kind)), |reply| {
            if let Reply::Kind(kind) = reply { Ok(kind.is_some()) } else { Err(Unfit::Reply) }
        })
    }

    pub fn delete(&self) -> Operation<bool> {
        self.request(Ok(Command::Key(KeyCommand::Delete)), reply::flag)
    }

    pub fn expire(&self, ttl: Duration) -> Operation<bool> {
        let expiry = WriteExpiry::After(ttl).into();
        let command = KeyCommand::Expire { expiry, presence: Presence::Any, comparison: Comparison::Any };
        self.request(Ok(Command::Key(command)), reply::flag)
    }

    pub fn persist(&self) -> Operation<bool> {
        self.request(Ok(Command::Key(KeyCommand::Persist)), reply::flag)
    }

    pub fn time_to_live(&self) -> Operation<Option<Duration>> {
        self.request(Ok(Command::Key(KeyCommand::TimeToLive)), |reply| {
            Ok(u64::try_from(reply::integer(reply)?).ok().map(Duration::from_millis))
        })
    }
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Place").field("keyspace", &self.target.name()).field("key", &self.key).finish()
    }
}

/// Encodes an element.
pub(super) fn encode<C: Codec>(element: impl Encode<C>) -> Result<Bytes> {
    element.encode().map_err(|error| Error::encode(&C::describe(), &error))
}

/// Encodes several elements.
pub(super) fn encode_all<C: Codec>(elements: impl IntoIterator<Item = impl Encode<C>>) -> Result<Vec<Bytes>> {
    elements.into_iter().map(encode::<C>).collect()
}
