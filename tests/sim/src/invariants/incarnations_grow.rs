//! A node's announced incarnation never decreases, and increases after a restart, so it never reuses one that
//! its peers remember.

/// An incarnation that a node announced, and the boot in which it did so.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Announcement {
    pub boot: u32,
    pub incarnation: u64,
}

/// Checks two consecutive announcements of a node.
pub(crate) fn check(before: Announcement, now: Announcement) -> Result<(), String> {
    let grows = if now.boot > before.boot {
        now.incarnation > before.incarnation
    } else {
        now.incarnation >= before.incarnation
    };
    if grows { Ok(()) } else { Err(format!("a node announced {now:?} after {before:?}")) }
}
