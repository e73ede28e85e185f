//! Evaluates a call's reads on a decided register, and loads the pages that they need.
//!
//! Invariant (I-70): pages are immutable, so the replies are those of the decided state however long the
//! loads take. If a page has been deleted meanwhile, the call goes to a proposer.

use super::{Next, RegisterCall};
use crate::consensus::pages::working_set::{Load, READ_PAGES_BYTES_MAX, WorkingSet, too_many_pages};
use crate::consensus::preference::Preference;
use crate::quorum::operation::Cx;
use alloc::boxed::Box;
use anser_machine::{Count, RegisterCount};
use anser_model::GcGeneration;
use anser_model::state::register::Register;
use anser_model::types::operation::{Command, Environment, Revision, apply_over, run_request};

#[derive(Debug)]
pub(super) struct ReadEvaluation {
    register: Box<Register>,
    gc_generation: GcGeneration,
    /// The same in every pass, so that random choices need the same pages.
    environment: Environment,
    pub working_set: WorkingSet,
}

impl ReadEvaluation {
    pub fn new(register: Box<Register>, gc_generation: GcGeneration, cx: &mut Cx<'_>) -> ReadEvaluation {
        // Read commands use the revision and the writer only to seed their random choices.
        let environment = Environment {
            next_revision: Revision::default(),
            now_ms: cx.now.wall_ms,
            default_ttl_ms: None,
            writer: cx.view.random.below(u64::MAX),
            value_bytes_max: cx.view.config.value_bytes_max,
            can_page: false,
        };
        ReadEvaluation { register, gc_generation, environment, working_set: WorkingSet::default() }
    }
}

impl RegisterCall {
    pub(super) fn evaluate(
        &mut self,
        mut evaluation: ReadEvaluation,
        preference: &Preference,
        cx: &mut Cx<'_>,
    ) -> Next {
        let ReadEvaluation { register, gc_generation, environment, working_set } = &mut evaluation;
        let pages = working_set.pages(&self.target, cx.view);
        let base = register.base(&pages);
        let read = |command: &Command| apply_over(command, register.entry(), &base, environment).0;
        let mut replies = run_request(&self.request.commands, read);
        self.request.answer_inspection(register.accepted(), *gc_generation, &mut replies);
        let faults = base.into_faults();
        if faults.is_empty() {
            cx.out.count(Count::Register(RegisterCount::FastRead));
            return Next::Done(Ok(replies));
        }
        let load = working_set.load(
            faults.into_iter().collect(),
            READ_PAGES_BYTES_MAX,
            &self.target,
            self.answer_by,
            cx,
        );
        self.read = None;
        self.after_load(Box::new(evaluation), load, preference, cx)
    }

    pub(super) fn after_load(
        &mut self,
        evaluation: Box<ReadEvaluation>,
        load: Load,
        preference: &Preference,
        cx: &mut Cx<'_>,
    ) -> Next {
        match load {
            Load::Pending => {
                self.evaluation = Some(evaluation);
                Next::Wait
            }
            Load::Complete => self.evaluate(*evaluation, preference, cx),
            Load::TooLarge => self.fail(too_many_pages(READ_PAGES_BYTES_MAX)),
            Load::Missing(_) | Load::Failed => self.route(preference, cx),
        }
    }
}
