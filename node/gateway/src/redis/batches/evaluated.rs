//! The clients whose calls the current batch of a task has evaluated.

use super::{BatchMessage, Ticket};
use crate::store::GiveWaySignal;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The calls that the current batch has evaluated, whose writes its requests may carry.
#[derive(Default)]
pub(super) struct EvaluatedCalls {
    clients: Vec<EvaluatedClient>,
    /// Whether one of them is no move.
    pub may_add_data: bool,
}

/// The parts of a [`Ticket`] that show whether its client waits.
struct EvaluatedClient {
    parted: CancellationToken,
    give_way: Option<GiveWaySignal>,
    messages: mpsc::UnboundedSender<BatchMessage>,
}

impl EvaluatedCalls {
    pub fn add(&mut self, ticket: &Ticket) {
        self.may_add_data |= !ticket.is_move;
        if !self.clients.iter().any(|client| client.messages.same_channel(&ticket.messages)) {
            self.clients.push(EvaluatedClient {
                parted: ticket.parted.clone(),
                give_way: ticket.final_give_way().cloned(),
                messages: ticket.messages.clone(),
            });
        }
    }

    pub fn remove(&mut self, ticket: &Ticket) {
        self.clients.retain(|client| !client.messages.same_channel(&ticket.messages));
    }

    pub fn has_client(&self) -> bool {
        self.clients.iter().any(|client| !client.parted.is_cancelled() && !client.messages.is_closed())
    }

    /// Whether there is only one call, a final transaction that must give way.
    pub fn must_give_way(&self) -> bool {
        matches!(self.clients.as_slice(), [EvaluatedClient { give_way: Some(signal), .. }] if signal.is_raised())
    }
}
