//! Reads and updates of counters and collections.
//!
//! Invariant: a rejected command changes nothing, not even the expiry time that its request would have set.

use crate::codec::CodecError;
use crate::error::{Error, Result, path, unexpected};
use crate::handle::HandleCore;
use crate::options::Options;
use anser_model::Key;
use anser_model::types::operation::{Command, Comparison, KeyCommand, Kind, Presence, Rejection, Reply};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Instant;

/// A read or an update of a [counter or collection](crate::types), which returns a `T`.
///
/// The level applies both to the executor's read and to its write. An expiry time applies to the whole key,
/// and is set in the same step.
#[must_use = "a request does nothing until it is awaited"]
pub struct Operation<T> {
    target: Arc<HandleCore>,
    item: Result<(Key, Command)>,
    options: Options,
    presence: Presence,
    finish: Finish<T>,
}

/// Converts a command's reply to the result of its request.
pub(crate) type Finish<T> = fn(Reply) -> Result<T, Unfit>;

/// Why a reply cannot be converted.
pub(crate) enum Unfit {
    /// It belongs to another command.
    Reply,
    /// An element does not have the format with this name.
    Decode(String, CodecError),
    /// The value does not have the type that the call is for.
    Rejected(Rejection),
}

impl<T> Operation<T> {
    /// The handle's TTL applies only to commands that store data.
    pub(crate) fn new(target: &Arc<HandleCore>, item: Result<(Key, Command)>, finish: Finish<T>) -> Self {
        let stores = item.as_ref().is_ok_and(|(_, command)| command.stores_data());
        let expiry = if stores { target.options.expiry } else { None };
        let options = Options { expiry, ..target.options };
        Operation { target: Arc::clone(target), item, options, presence: Presence::Any, finish }
    }

    common_options!();
    expiry_options!();

    /// Applies the TTL or expiry time only if the key has none, so that later updates do not extend it.
    pub fn keep_expiry(mut self) -> Self {
        self.presence = Presence::Absent;
        self
    }

    /// Sends the request, as `.await` does.
    ///
    /// # Errors
    /// See [`types`](crate::types#errors).
    pub async fn send(self) -> Result<T> {
        let Operation { target, item, options, presence, finish } = self;
        let (key, command) = item?;
        let name = target.name()?;
        let started = Instant::now();
        let is_write = !command.is_read();
        let is_pop = command.is_pop();
        let mut commands = vec![command];
        if let Some(expiry) = options.expiry {
            let expire = KeyCommand::Expire { expiry: expiry.into(), presence, comparison: Comparison::Any };
            commands.extend([KeyCommand::RequireSuccess, expire].map(Command::Key));
        }
        let replies = target.client.shared.run_typed(name, &key, &commands, options).await?;
        let removed = replies.first().filter(|_| is_pop).map(elements).unwrap_or_default();
        let result = match replies.into_iter().next() {
            Some(Reply::Rejected(why)) => Err(Unfit::Rejected(why)),
            reply => reply.ok_or(Unfit::Reply).and_then(finish),
        };
        let unfit = match result {
            Ok(result) => return Ok(result),
            Err(unfit) => unfit,
        };
        Err(match unfit {
            Unfit::Reply => unexpected(&"with the reply to another command", is_write),
            Unfit::Decode(codec, why) if is_pop => {
                Error::undecoded_pop(&path(name, &key), &codec, &why, removed)
            }
            Unfit::Decode(codec, why) if is_write => Error::decode(name, &key, &codec, &why).after_update(),
            Unfit::Decode(codec, why) => Error::decode(name, &key, &codec, &why),
            Unfit::Rejected(why @ Rejection::WrongType) => {
                let timeout = options.timeout.saturating_sub(started.elapsed());
                match Box::pin(kind_of(&target, &key, Options { timeout, ..options })).await {
                    Ok(Some(found)) => Error::wrong_type(name, &key, found),
                    Ok(None) | Err(_) => Error::rejected(name, &key, why),
                }
            }
            Unfit::Rejected(why) => Error::rejected(name, &key, why),
        })
    }
}

awaitable!([T: Send + 'static] Operation<T>, 'static, Result<T>, target);

/// The elements in the reply to a pop.
fn elements(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Bytes(item) => vec![item.clone()],
        Reply::Items(items) => items.clone(),
        Reply::Scored(members) => members.iter().map(|(member, _)| member.clone()).collect(),
        _ => Vec::new(),
    }
}

/// The type of a key; `None` if it does not exist.
async fn kind_of(target: &HandleCore, key: &Key, options: Options) -> Result<Option<Kind>> {
    let commands = [Command::Key(KeyCommand::Kind)];
    match target.client.shared.run_typed(target.name()?, key, &commands, options).await?.as_slice() {
        [Reply::Kind(kind)] => Ok(*kind),
        other => Err(unexpected(&other, false)),
    }
}
