//! I-85: no subscription gets a message twice, or two messages of one pub/sub incarnation in the wrong order.
//!
//! I-86: a connection that has missed a message gets no later one of that incarnation.
//!
//! Checks that a subscriber receives the messages of one sender once, in order and without a gap. It misses
//! none between its subscription and the first that it receives.

use crate::subscribers::{Sender, Subscriber};

/// Records a delivered message, given its sender and number.
pub(crate) fn check(subscriber: &mut Subscriber, origin: Option<(Sender, u64)>) -> Result<(), String> {
    let (sender, number) = origin.ok_or("a subscriber received a message that was refused")?;
    let first = subscriber.published_before.get(&sender).map_or(0, |count| number.min(*count));
    let received = subscriber.received.entry(sender).or_insert(first..first);
    if number != received.end {
        return Err(format!("a subscriber received message {number} of {sender:?} after {received:?}"));
    }
    received.end += 1;
    Ok(())
}
