//! [`Set`].

use super::pieces::Elements;
use super::place::{Place, encode_all};
use super::reply;
use crate::codec::{Codec, Encode, Raw};
use crate::error::Result;
use crate::request::Operation;
use crate::request::operation::{Finish, Unfit};
use anser_model::types::operation::{Command, Kind, Reply, SetCommand};
use std::marker::PhantomData;

/// A set of distinct members. An insert wins over a concurrent removal.
///
/// ```no_run
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// let cart = db.set("carts", "ada").text();
/// cart.insert_all(["milk", "eggs"]).await?;
/// cart.remove("milk").await?;
/// assert_eq!(cart.members().await?, ["eggs"]);
/// # Ok(()) }
/// ```
pub struct Set<C: Codec = Raw> {
    place: Place,
    codec: PhantomData<fn() -> C>,
}

collection_handle!(Set, set);

impl<C: Codec> Set<C> {
    /// Adds a member. Returns whether it is new.
    pub fn insert(&self, member: impl Encode<C>) -> Operation<bool> {
        self.request(encode_all::<C>([member]).map(SetCommand::Add), reply::flag)
    }

    /// Adds members in one step. Returns the number of new ones.
    pub fn insert_all(&self, members: impl IntoIterator<Item = impl Encode<C>>) -> Operation<u64> {
        self.request(encode_all::<C>(members).map(SetCommand::Add), reply::count)
    }

    /// Removes a member. Returns whether it existed.
    pub fn remove(&self, member: impl Encode<C>) -> Operation<bool> {
        self.request(encode_all::<C>([member]).map(SetCommand::Remove), reply::flag)
    }

    /// Removes members in one step. Returns the number that existed.
    pub fn remove_all(&self, members: impl IntoIterator<Item = impl Encode<C>>) -> Operation<u64> {
        self.request(encode_all::<C>(members).map(SetCommand::Remove), reply::count)
    }

    /// Removes a random member, and returns it.
    pub fn pop(&self) -> Operation<Option<C::Value>> {
        self.request(Ok(SetCommand::Pop(1)), reply::item::<C>)
    }

    /// Whether the set has a member.
    pub fn contains(&self, member: impl Encode<C>) -> Operation<bool> {
        self.request(encode_all::<C>([member]).map(SetCommand::Contains), |reply| {
            if let Reply::Integers(found) = reply { Ok(found == [1]) } else { Err(Unfit::Reply) }
        })
    }

    /// All members, in the order of their stored bytes.
    pub fn members(&self) -> Operation<Vec<C::Value>> {
        self.request(Ok(SetCommand::Members), reply::items::<C>)
    }

    /// The number of members.
    pub fn len(&self) -> Operation<u64> {
        self.request(Ok(SetCommand::Length), reply::count)
    }

    /// Reads all members, however many, in no order.
    pub fn scan(&self) -> Elements<C::Value> {
        Elements::new(&self.place, Kind::Set, |member, _| reply::decode::<C>(member))
    }

    key_calls!();

    fn request<T>(&self, command: Result<SetCommand>, finish: Finish<T>) -> Operation<T> {
        self.place.request(command.map(Command::Set), finish)
    }
}
