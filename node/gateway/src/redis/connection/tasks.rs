//! The futures of a connection, which its own task polls.

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use std::task::{Context, Poll};

/// A set of futures.
pub(super) struct Tasks<T> {
    /// Polled directly. `FuturesUnordered` allocates for each future, and wakes its task a second time
    /// whenever it has polled all of them, which a client without a pipeline would pay for every command.
    first: Option<LocalBoxFuture<'static, T>>,
    others: FuturesUnordered<LocalBoxFuture<'static, T>>,
}

impl<T> Tasks<T> {
    pub(super) fn new() -> Tasks<T> {
        Tasks { first: None, others: FuturesUnordered::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none() && self.others.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.others.len()
    }

    pub(super) fn push(&mut self, task: impl Future<Output = T> + 'static) {
        match self.first {
            None => self.first = Some(Box::pin(task)),
            Some(_) => self.others.push(Box::pin(task)),
        }
    }

    /// The output of a future that has finished. After `None`, `cx` is woken when another one can advance.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<T> {
        if !self.others.is_empty()
            && let Poll::Ready(Some(output)) = self.others.poll_next_unpin(cx)
        {
            return Some(output);
        }
        let Poll::Ready(output) = self.first.as_mut()?.as_mut().poll(cx) else { return None };
        self.first = None;
        Some(output)
    }
}
