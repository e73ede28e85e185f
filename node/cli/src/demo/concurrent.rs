//! Runs many operations with bounded concurrency.

use tokio::task::JoinSet;

/// Maximum number of operations in flight.
const CONCURRENCY: usize = 64;

/// Runs `operation` for each item, and returns the results in completion order.
pub(super) async fn each<I, F, R>(items: impl IntoIterator<Item = I>, operation: impl Fn(I) -> F) -> Vec<R>
where
    F: Future<Output = R> + Send + 'static,
    R: Send + 'static,
{
    let mut items = items.into_iter();
    let mut running = JoinSet::new();
    let mut results = Vec::new();
    loop {
        for item in items.by_ref().take(CONCURRENCY - running.len()) {
            running.spawn(operation(item));
        }
        match running.join_next().await {
            Some(Ok(result)) => results.push(result),
            Some(Err(ended)) => std::panic::resume_unwind(ended.into_panic()),
            None => return results,
        }
    }
}
