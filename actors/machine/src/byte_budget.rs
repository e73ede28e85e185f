//! How a message counts against a byte budget that it may exceed on its own, as a key state with large
//! siblings does.

/// One message leaves at least one of this many parts of a budget to the other messages.
const RESERVED_ONE_IN: usize = 4;

/// The bytes charged for a message: its size, capped at three quarters of the budget.
///
/// An oversized message therefore neither waits for an idle actor nor locks out requests for other keys. Two
/// of them never fit together, which bounds memory by the budget plus one message.
#[inline]
pub fn charged_bytes(message_bytes: usize, budget_bytes: usize) -> usize {
    message_bytes.min(budget_bytes - budget_bytes / RESERVED_ONE_IN)
}
