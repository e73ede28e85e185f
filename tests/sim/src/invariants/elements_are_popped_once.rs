//! I-33 and I-320: once the job queues are empty, each element of a decided push is in the result of exactly
//! one decided pop, and no other element is in any.

use super::short_id;
use crate::oracle::Oracle;
use crate::oracle::job_queues::popped;
use anser_model::RequestId;
use bytes::Bytes;
use std::collections::BTreeSet;

/// The start of an element, which identifies it.
fn name(element: &Bytes) -> Bytes {
    element.slice(..element.len().min(16))
}

/// Checks the history of the drained queues.
pub(crate) fn check(oracle: &Oracle) -> Result<(), String> {
    let history = oracle.job_queues();
    let result_of =
        |rid: &RequestId| oracle.registers.requests.get(rid).and_then(|request| request.result.as_deref());
    let mut queued = BTreeSet::new();
    for (_, elements) in history.pushes.iter().filter(|(rid, _)| result_of(rid).is_some()) {
        for element in elements {
            if !queued.insert(element) {
                return Err(format!("two requests have pushed {:?}", name(element)));
            }
        }
    }
    for rid in &history.pops {
        for element in result_of(rid).map_or(&[][..], popped) {
            if !queued.remove(element) {
                let pop = short_id(rid);
                return Err(format!(
                    "pop {pop} removed {:?}, which was popped before or never pushed",
                    name(element)
                ));
            }
        }
    }
    match queued.first() {
        None => Ok(()),
        Some(element) => {
            Err(format!("{} elements are in no pop's result, such as {:?}", queued.len(), name(element)))
        }
    }
}
