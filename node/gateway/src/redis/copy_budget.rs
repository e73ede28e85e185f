//! The memory for the copies of values on which a gateway evaluates its scripts, moves and blocks.
//!
//! Invariant: nothing waits for memory while it has some, so two reservations never wait for each other. One
//! reservation at a time may exceed the budget, so that every transaction within its own limits can run.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Copies up to this size are not charged, since the admission of transactions bounds those. A small batch
/// therefore never waits behind large ones.
const UNCHARGED_BYTES_MAX: usize = 256 << 10;
const BYTES_PER_PERMIT: usize = 1 << 10;

/// The memory that all batches of a gateway share. Clones share it.
#[derive(Clone)]
pub(super) struct CopyBudget {
    free: Arc<Semaphore>,
    /// The permits of the largest reservation. They exclude a second one, but leave room for small ones.
    permits_max: u32,
    /// The single permit for large writes. A task that waits for it has no reservation.
    turn: Arc<Semaphore>,
}

/// The part of the budget that one task holds, until this is dropped.
pub(super) struct Reservation {
    budget: CopyBudget,
    held: RefCell<Option<OwnedSemaphorePermit>>,
    turn: RefCell<Option<OwnedSemaphorePermit>>,
}

impl CopyBudget {
    pub fn new(bytes_max: usize) -> CopyBudget {
        let permits = u32::try_from(bytes_max / BYTES_PER_PERMIT).unwrap_or(u32::MAX);
        CopyBudget {
            free: Arc::new(Semaphore::new(permits as usize)),
            permits_max: permits / 4 * 3,
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    pub fn empty_reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), held: RefCell::new(None), turn: RefCell::new(None) }
    }

    fn permits_for(&self, bytes: usize) -> u32 {
        if bytes <= UNCHARGED_BYTES_MAX {
            return 0;
        }
        bytes.div_ceil(BYTES_PER_PERMIT).min(self.permits_max as usize) as u32
    }
}

impl Reservation {
    /// Raises the reservation to at least `bytes`. Returns false if that memory is taken or awaited.
    pub fn try_raise(&self, bytes: usize) -> bool {
        let mut held = self.held.borrow_mut();
        let held_permits = held.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = self.budget.permits_for(bytes).saturating_sub(held_permits as u32);
        if missing == 0 {
            return true;
        }
        let Ok(added) = Arc::clone(&self.budget.free).try_acquire_many_owned(missing) else { return false };
        match &mut *held {
            Some(permit) => permit.merge(added),
            None => *held = Some(added),
        }
        true
    }

    /// Releases the reservation, and waits in order of arrival for one of `bytes`. Returns whether it has
    /// succeeded in time.
    pub async fn renew(&self, bytes: usize, within: Duration) -> bool {
        self.held.take();
        let acquiring = Arc::clone(&self.budget.free).acquire_many_owned(self.budget.permits_for(bytes));
        let Ok(Ok(permit)) = timeout(within, acquiring).await else { return false };
        self.held.replace(Some(permit));
        true
    }

    /// Takes the turn for large writes. Returns false if another task has it.
    pub fn try_take_turn(&self) -> bool {
        let mut turn = self.turn.borrow_mut();
        if turn.is_none() {
            *turn = Arc::clone(&self.budget.turn).try_acquire_owned().ok();
        }
        turn.is_some()
    }

    /// Releases the memory, and waits in order of arrival for the turn. Returns whether it has succeeded.
    pub async fn await_turn(&self, within: Duration) -> bool {
        self.held.take();
        if self.try_take_turn() {
            return true;
        }
        let acquiring = Arc::clone(&self.budget.turn).acquire_owned();
        let Ok(Ok(permit)) = timeout(within, acquiring).await else { return false };
        self.turn.replace(Some(permit));
        true
    }

    pub fn release(&self) {
        self.held.take();
        self.turn.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn sole_reservation_exceeds_the_budget_and_keeps_out_only_large_copies() {
        let budget = CopyBudget::new(4 * MIB);
        let sole = budget.empty_reservation();
        let other = budget.empty_reservation();
        assert!(sole.try_raise(MIB));
        assert!(sole.try_raise(9 * MIB));
        assert!(other.try_raise(MIB));
        assert!(budget.empty_reservation().try_raise(UNCHARGED_BYTES_MAX));
        assert!(budget.empty_reservation().renew(UNCHARGED_BYTES_MAX, SECOND).await);
        assert!(!other.try_raise(2 * MIB));
        assert!(!other.renew(2 * MIB, SECOND).await);
        drop(sole);
        assert!(other.try_raise(2 * MIB));
    }

    #[tokio::test(start_paused = true)]
    async fn one_reservation_has_the_turn_until_its_release() {
        let budget = CopyBudget::new(4 * MIB);
        let first = budget.empty_reservation();
        let second = budget.empty_reservation();
        assert!(first.try_take_turn());
        assert!(second.try_raise(3 * MIB));
        assert!(!second.await_turn(SECOND).await);
        assert!(first.renew(3 * MIB, SECOND).await);
        assert!(!second.try_take_turn());
        first.release();
        assert!(second.await_turn(SECOND).await);
    }

    #[tokio::test(start_paused = true)]
    async fn reservations_that_both_grow_take_turns() {
        let budget = CopyBudget::new(4 * MIB);
        let first = budget.empty_reservation();
        let second = budget.empty_reservation();
        assert!(first.try_raise(2 * MIB));
        assert!(second.try_raise(2 * MIB));
        let grow = async |reservation: Reservation| reservation.renew(3 * MIB, SECOND).await;
        assert_eq!(tokio::join!(grow(first), grow(second)), (true, true));
    }
}
