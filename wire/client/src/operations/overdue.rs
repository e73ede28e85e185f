//! The calls of a linearizable request that stay open after their nodes fell silent.

use anser_proto::drivers::retry::Attempt;
use futures_util::future::{BoxFuture, FutureExt, select};
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

/// Most open calls of one request.
const OVERDUE_CALLS_MAX: usize = 4;

/// The open calls to silent nodes, oldest first.
#[derive(Default)]
pub(super) struct Overdue<'a>(Vec<BoxFuture<'a, Attempt>>);

impl<'a> Overdue<'a> {
    /// Ready once one of the calls is decided. Late failures are ignored: they already count as unknown.
    fn poll_decided(&mut self, context: &mut Context<'_>) -> Poll<Attempt> {
        let mut decided = Poll::Pending;
        self.0.retain_mut(|call| {
            let Poll::Ready(answer) = call.poll_unpin(context) else { return true };
            if answer.is_decided() {
                decided = Poll::Ready(answer);
            }
            false
        });
        decided
    }

    /// Waits for `other`, unless one of the calls is decided first.
    pub async fn unless_decided<T>(&mut self, other: impl Future<Output = T>) -> Result<T, Attempt> {
        tokio::select! {
            biased;
            decided = poll_fn(|context| self.poll_decided(context)) => Err(decided),
            output = other => Ok(output),
        }
    }

    /// Waits until one of the calls is decided, all have ended, or `wait` has passed.
    pub async fn finish(&mut self, wait: Duration) -> Option<Attempt> {
        let ended = poll_fn(|context| match self.poll_decided(context) {
            Poll::Pending if self.0.is_empty() => Poll::Ready(None),
            decided => decided.map(Some),
        });
        tokio::time::timeout(wait, ended).await.ok().flatten()
    }

    /// Waits for `call`, or for an earlier one to be decided. The call is overdue once `wait` returns zero.
    pub async fn race(
        &mut self,
        mut call: BoxFuture<'a, Attempt>,
        wait: impl Fn() -> Duration,
    ) -> Option<Attempt> {
        let answer = loop {
            let earlier = poll_fn(|context| self.poll_decided(context));
            let either = async { select(earlier, &mut call).await.factor_first().0 };
            let answer = tokio::time::timeout(wait(), either).await.ok();
            if answer.is_some() || wait().is_zero() {
                break answer;
            }
        };
        if answer.is_none() && self.0.len() < OVERDUE_CALLS_MAX {
            self.0.push(call);
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_proto::client::Outcome;

    #[tokio::test]
    async fn overdue_calls_are_awaited_until_one_is_decided_or_all_have_ended() {
        const HOUR: Duration = Duration::from_secs(3600);
        let late = |answer| tokio::time::sleep(Duration::from_millis(5)).map(move |()| answer).boxed();
        let done = Attempt::Done(Outcome::Modes(Vec::new()));
        let decided = Overdue(vec![late(Attempt::LOST), late(done)]).finish(HOUR).await;
        assert!(matches!(decided, Some(Attempt::Done(_))));
        assert!(Overdue(vec![late(Attempt::LOST)]).finish(HOUR).await.is_none());
        assert!(Overdue(vec![std::future::pending().boxed()]).finish(Duration::ZERO).await.is_none());
    }
}
