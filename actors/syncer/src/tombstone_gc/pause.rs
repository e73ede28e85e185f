//! Tracks why tombstone GC is paused and since when, and publishes that.
//!
//! Invariant: a pause keeps its start until a run completes or none is needed. Its age therefore survives a
//! change of cause, a member that returns only briefly, and a restart of the actor.

use crate::context::Context;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use anser_machine::{Fact, GcPause, GcPauseCause};
use anser_model::NodeId;

#[derive(Debug, Default)]
pub(super) struct Pause {
    /// The Unix time of the first obstacle since the last complete run.
    since_ms: Option<u64>,
    /// `None` while no obstacle is known.
    current: Option<Arc<GcPause>>,
    published: Option<Arc<GcPause>>,
    has_published: bool,
}

impl Pause {
    pub fn is_active(&self) -> bool {
        self.current.is_some()
    }

    /// Records an obstacle. Without members it is a local shard's, which the next run does not meet again.
    pub fn obstruct(&mut self, cx: &Context, cause: GcPauseCause, members: BTreeSet<NodeId>) {
        if !members.is_empty() {
            let since_ms = *self.since_ms.get_or_insert(cx.wall_ms);
            self.current = Some(Arc::new(GcPause { cause, members, since_ms }));
        }
    }

    /// All members are up. The next run will show whether GC can resume.
    pub fn on_members_up(&mut self) {
        self.current.take_if(|pause| pause.cause == GcPauseCause::MemberDown);
    }

    /// A run has completed, or none is needed.
    pub fn end(&mut self) {
        self.since_ms = None;
        self.current = None;
    }

    /// Continues the pause that an earlier generation of the actor has published.
    pub fn restore(&mut self, published: Option<Arc<GcPause>>) {
        if !self.has_published {
            self.since_ms = published.as_ref().map(|pause| pause.since_ms);
            self.current.clone_from(&published);
            self.published = published;
        }
    }

    pub fn publish_if_changed(&mut self, cx: &mut Context) {
        if self.published != self.current {
            self.published.clone_from(&self.current);
            self.has_published = true;
            cx.out.publish(Fact::TombstoneGcPaused(self.current.clone()));
        }
    }
}
