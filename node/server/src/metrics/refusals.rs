//! Logs the joins and other changes of members that this node has refused.
//!
//! Invariant: the log is rate-limited for each node and reason, since the senders repeat their requests.

use anser_machine::MemberRefusal;
use anser_model::ring::{MemberChange, MemberChanges};
use anser_quic::LogLimiter;

#[derive(Default)]
pub(super) struct RefusalLog {
    limiter: LogLimiter<String>,
}

impl RefusalLog {
    pub fn warn(&self, refusal: &MemberRefusal) {
        let line = match refusal {
            MemberRefusal::Join(entry, reason) => {
                format!("refused to let node {} join: {reason}", entry.name)
            }
            MemberRefusal::Changes(MemberChanges { changes, .. }, error) => match &changes[..] {
                [(name, MemberChange::Remove)] => format!("refused to let node {name} leave: {error}"),
                _ => format!("refused a change of members: {error}"),
            },
        };
        if let Some(suppressed) = self.limiter.admit(line.clone()) {
            tracing::warn!(suppressed, "{line}");
        }
    }
}
