//! Runs the scripts of Dramatiq's workers, which outwait an outage.
//!
//! A worker gives up a call after 5 s by default. After an enqueue, it then acknowledges the job whose retry
//! or successor that was.
//!
//! Invariant (I-644): such an enqueue continues as if its client still waited. The acknowledgement declares
//! the same key, and so runs only afterwards (I-334). Deliberately absent: the same for an acknowledgement.
//! Its loss at worst repeats a job, which may have failed to start its group's callback.

use super::commit::run_script_action;
use crate::redis::outages::OutageWait;
use crate::redis::session::Session;
use crate::redis::session::dramatiq::WorkerCall;
use crate::redis::session::removals::Sequel;
use crate::redis::session::workers::WorkerScope;
use anser_resp::{Frame, ScriptAction};
use tokio::time::Instant;

/// Returns the reply to a call that was read at `arrival`.
pub(crate) async fn run_worker_call(
    session: &Session,
    kind: WorkerCall,
    action: ScriptAction,
    arrival: Instant,
) -> Frame {
    if kind != WorkerCall::Other {
        session.ignore_departure();
    }
    let reply = run_in_order(session, action, arrival).await;
    session.heed_departure();
    reply
}

async fn run_in_order(session: &Session, action: ScriptAction, arrival: Instant) -> Frame {
    if session.store().may_have_abandoned_writes() {
        // An enqueue may still be waiting, without its client.
        let outwait_earlier = async |start_by| session.outwait_abandoned_for_barrier(start_by).await;
        let start_by = session.waits.start_by(arrival);
        let result = outwait_earlier(start_by).await;
        let wait = OutageWait::new(session, WorkerScope::Nothing);
        if let Err(error) = Box::pin(wait.repeat(Sequel::JobRecord, start_by, result, outwait_earlier)).await
        {
            return error.frame();
        }
    }
    run_script_action(session, action, session.waits.start_by(arrival)).await
}
