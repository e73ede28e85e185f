//! Tickets for what is fetched from tables: each answer is told apart by its own.

use anser_machine::{TableId, Ticket};

/// A table, and the number of a block in it.
pub(crate) type BlockPlace = (TableId, u32);

/// Those of one machine.
#[derive(Debug)]
pub(crate) struct Tickets {
    /// The host rebuilds the machine with another `life`: a predecessor's tickets are none of this one's.
    generation: u32,
    next: u32,
}

impl Tickets {
    /// Of the machine's so many-th life.
    pub fn new(generation: u32) -> Tickets {
        Tickets { generation, next: 0 }
    }

    /// The next one.
    pub fn draw(&mut self) -> Ticket {
        let ticket = Ticket(u64::from(self.generation) << 32 | u64::from(self.next));
        self.next = self.next.wrapping_add(1);
        ticket
    }
}
