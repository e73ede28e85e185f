//! Tests of paged collections, on one register and a map of pages.

mod busy;
mod commands;
mod drafts;
mod equivalence;
mod formats;
mod lifecycle;
mod limits;
mod long_streams;
mod streams;
mod trims;

use super::*;
use crate::state::register::{
    Backing, Paging, ProposeStep, ProposingReplica, Register, Request, Room, Verdict,
};
use crate::types::operation::{Command, End, Environment, ListCommand, PageCommand, Reply, Revision};
use crate::{Hlc, KeyState, RequestId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

const NOW_MS: u64 = 1_000_000;
const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(2),
    now_ms: 0,
    default_ttl_ms: None,
    writer: 0,
    value_bytes_max: 0,
    can_page: true,
};
/// A few dozen elements make a tree of three levels.
const TINY: PageSizes = PageSizes {
    unpaged_bytes: 60,
    edits_bytes: 60,
    backlog_bytes: usize::MAX,
    page_bytes: 64,
    extensions: None,
};
/// With them, a removal of a few elements leaves a range tombstone, and a few dozen get sizes.
const TINY_EXTENSIONS: PageExtensions = PageExtensions { removal_bytes: 50, unsized_bytes: 600 };
const EXTENDED: PageSizes = PageSizes { extensions: Some(TINY_EXTENSIONS), ..TINY };

/// The only replica of a key. Every request starts without any page in memory.
#[derive(Clone)]
struct Store {
    register: Register,
    proposer: ProposingReplica,
    sizes: Option<PageSizes>,
    pages: BTreeMap<PageId, Page>,
    requests: u64,
    /// The number of pages that the last request loaded.
    loaded: usize,
    /// The number of passes in which it lacked pages.
    rounds: usize,
}

impl Store {
    fn new(sizes: impl Into<Option<PageSizes>>) -> Store {
        let proposer = ProposingReplica {
            owner: 1,
            clock: Hlc::from_ms(NOW_MS),
            floor: Hlc::default(),
            gc_generation: crate::GcGeneration(0),
            issued_max: Hlc(u64::MAX),
            default_ttl_ms: None,
            value_bytes_max: 1 << 20,
            tick_ms: 0,
            confirmed_ms: None,
            reply_silence_ms: 300_000,
            room: Room::Enough,
        };
        let mut register = Register::default();
        register.propose(&proposer, None, &[]);
        register.propose(&proposer, Some(register.promised()), &[]);
        Store {
            register,
            proposer,
            sizes: sizes.into(),
            pages: BTreeMap::new(),
            requests: 0,
            loaded: 0,
            rounds: 0,
        }
    }

    fn propose(&mut self, commands: Vec<Command>) -> Verdict {
        self.requests += 1;
        // So old that the next proposal drops its result.
        let issued = Hlc(1);
        let rid = RequestId { writer: 1, seq: self.requests };
        self.propose_request(Request { rid, issued, retry: false, commands, extension: None })
    }

    fn propose_request(&mut self, request: Request) -> Verdict {
        self.loaded = 0;
        self.rounds = 0;
        let requests = [request];
        let mut pages = Pages::default();
        loop {
            self.proposer.clock.0 += 1;
            let mut register = self.register.clone();
            match register.propose_paged(
                &self.proposer,
                None,
                &requests,
                Paging { sizes: self.sizes, pages: &pages },
            ) {
                ProposeStep::Faulted(wanted) => {
                    self.loaded += wanted.len();
                    self.rounds += 1;
                    wanted.iter().for_each(|page| pages.pinned.insert(self.pages[&page.id].clone()));
                }
                ProposeStep::Proposed(mut verdicts) => {
                    self.register =
                        KeyState::decode(&KeyState::from(register).encode()).unwrap().into_register();
                    return verdicts.remove(0);
                }
                ProposeStep::Preparing(_) => panic!("the replica owns its key"),
            }
        }
    }

    fn run(&mut self, command: impl Into<Command>) -> Reply {
        match self.propose(vec![command.into()]) {
            Verdict::Replied(mut replies) => replies.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn backing(&self) -> Backing {
        self.register.backing().cloned().unwrap_or_default()
    }

    fn is_paged(&self) -> bool {
        self.register.entry().is_some_and(|entry| entry.value.is_paged())
    }

    /// Those of the pages that exist.
    fn load(&self, wanted: &[PageRef]) -> Pages {
        let mut pages = Pages::default();
        wanted
            .iter()
            .filter_map(|page| self.pages.get(&page.id))
            .for_each(|page| pages.pinned.insert(page.clone()));
        pages
    }

    fn load_all(&self) -> Pages {
        self.load(&Vec::from_iter(self.pages.values().map(Page::reference)))
    }

    /// Writes the pages of the pending flush, and returns the command that installs them.
    fn write_pages(&mut self) -> Option<PageCommand> {
        let Backing { tree, frozen, .. } = self.backing();
        let frozen = frozen?;
        let mut flush = Flush::new(tree, &frozen);
        let mut pages = Pages::default();
        loop {
            match flush.advance(&pages) {
                FlushStep::Load(wanted) => {
                    assert!(wanted.iter().all(|page| self.pages.contains_key(&page.id)));
                    pages = self.load(&wanted);
                }
                FlushStep::Write(built) => {
                    self.pages.extend(built.into_iter().map(|page| (page.reference().id, page)))
                }
                FlushStep::Done(tree) => return Some(PageCommand::Install { flush: frozen.flush, tree }),
            }
        }
    }

    fn flush(&mut self) {
        if let Some(install) = self.write_pages() {
            self.run(install);
        }
    }

    /// Runs the next sweep of a state, and abandons it after `deletes_max` pages.
    fn sweep(&mut self, backing: &Backing, mut deletes_max: usize) {
        let Some((retired, mut sweep)) = backing.next_sweep() else { return };
        let mut pages = Pages::default();
        while deletes_max > 0 {
            match sweep.advance(&pages) {
                SweepStep::Load(wanted) => {
                    pages = self.load(&wanted);
                    wanted
                        .iter()
                        .filter(|page| pages.get(&page.id).is_none())
                        .for_each(|page| sweep.on_missing(page.id));
                }
                SweepStep::Delete(unused) => {
                    for page in unused.iter().take(deletes_max) {
                        self.pages.remove(page);
                        deletes_max -= 1;
                    }
                }
                SweepStep::Done => {
                    return assert_eq!(self.run(PageCommand::Forget(retired.tree.id)), Reply::Done);
                }
            }
        }
    }

    /// Finishes all pending work, and checks I-71 and I-72.
    fn settle(&mut self) {
        while self.backing().pending_since_ms().is_some() {
            self.flush();
            self.sweep(&self.backing(), usize::MAX);
        }
        let mut used = BTreeSet::new();
        let mut unvisited = Vec::from_iter(self.backing().tree);
        while let Some(page) = unvisited.pop() {
            used.insert(page.id);
            unvisited.extend(self.pages[&page.id].references());
        }
        assert_eq!(used.len(), self.pages.len(), "pages have leaked");
    }
}

/// Pushes numbers, each padded to `bytes`.
fn push(numbers: std::ops::Range<usize>, bytes: usize) -> Command {
    let item = |number: usize| {
        let mut item = number.to_string().into_bytes();
        item.resize(bytes.max(item.len()), b' ');
        Bytes::from(item)
    };
    Command::List(ListCommand::Push { end: End::Back, items: numbers.map(item).collect(), needs_key: false })
}

fn pop(count: u64) -> Command {
    Command::List(ListCommand::Pop { from: End::Front, count })
}
