//! [`List`].

use super::pieces::Elements;
use super::place::{Place, encode, encode_all};
use super::reply;
use crate::codec::{Codec, Encode, Raw};
use crate::error::Result;
use crate::request::Operation;
use crate::request::operation::Finish;
use anser_model::types::operation::{Command, End, Kind, ListCommand};
use bytes::Bytes;
use std::marker::PhantomData;

/// A sequence of items. Concurrently pushed items all stay, in the same order on every replica. Negative
/// indices count from the back, so -1 is the last item.
///
/// ```no_run
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// // The latest 100 readings, newest first.
/// let readings = db.list("sensors", "roof").json::<f64>();
/// readings.push_front(21.5).await?;
/// readings.trim(0, 99).await?;
/// assert_eq!(readings.get(0).await?, Some(21.5));
/// # Ok(()) }
/// ```
pub struct List<C: Codec = Raw> {
    place: Place,
    codec: PhantomData<fn() -> C>,
}

collection_handle!(List, list);

impl<C: Codec> List<C> {
    /// Appends an item. Returns the new length.
    pub fn push_back(&self, item: impl Encode<C>) -> Operation<u64> {
        self.extend_back([item])
    }

    /// Prepends an item. Returns the new length.
    pub fn push_front(&self, item: impl Encode<C>) -> Operation<u64> {
        self.extend_front([item])
    }

    /// Appends items in one step. Returns the new length.
    pub fn extend_back(&self, items: impl IntoIterator<Item = impl Encode<C>>) -> Operation<u64> {
        self.push(End::Back, encode_all::<C>(items))
    }

    /// Prepends items one after another in one step, so that the last comes first. Returns the new length.
    pub fn extend_front(&self, items: impl IntoIterator<Item = impl Encode<C>>) -> Operation<u64> {
        self.push(End::Front, encode_all::<C>(items))
    }

    /// Removes the first item, and returns it.
    pub fn pop_front(&self) -> Operation<Option<C::Value>> {
        self.request(Ok(ListCommand::Pop { from: End::Front, count: 1 }), reply::item::<C>)
    }

    /// Removes the last item, and returns it.
    pub fn pop_back(&self) -> Operation<Option<C::Value>> {
        self.request(Ok(ListCommand::Pop { from: End::Back, count: 1 }), reply::item::<C>)
    }

    /// Replaces the item at an index. It is an error if there is none.
    pub fn set(&self, index: i64, item: impl Encode<C>) -> Operation<()> {
        self.request(encode::<C>(item).map(|item| ListCommand::Set { index, item }), reply::done)
    }

    /// Removes all occurrences of an item. Returns their number.
    pub fn remove(&self, item: impl Encode<C>) -> Operation<u64> {
        self.request(encode::<C>(item).map(|item| ListCommand::Remove { item, count: 0 }), reply::count)
    }

    /// Keeps only the items from the index `first` to `last`, inclusive.
    pub fn trim(&self, first: i64, last: i64) -> Operation<()> {
        self.request(Ok(ListCommand::Trim(first, last)), reply::done)
    }

    /// The item at an index.
    pub fn get(&self, index: i64) -> Operation<Option<C::Value>> {
        self.request(Ok(ListCommand::Get(index)), reply::item::<C>)
    }

    /// The items from the index `first` to `last`, inclusive.
    pub fn range(&self, first: i64, last: i64) -> Operation<Vec<C::Value>> {
        self.request(Ok(ListCommand::Range(first, last)), reply::items::<C>)
    }

    /// All items.
    pub fn all(&self) -> Operation<Vec<C::Value>> {
        self.range(0, -1)
    }

    /// The number of items.
    pub fn len(&self) -> Operation<u64> {
        self.request(Ok(ListCommand::Length), reply::count)
    }

    /// Reads all items, however many, from the front.
    pub fn scan(&self) -> Elements<C::Value> {
        Elements::new(&self.place, Kind::List, |_, item| reply::decode::<C>(item))
    }

    key_calls!();

    fn push(&self, end: End, items: Result<Vec<Bytes>>) -> Operation<u64> {
        self.request(items.map(|items| ListCommand::Push { end, items, needs_key: false }), reply::count)
    }

    fn request<T>(&self, command: Result<ListCommand>, finish: Finish<T>) -> Operation<T> {
        self.place.request(command.map(Command::List), finish)
    }
}
