//! Paged collections: page faults, and admission while disk space is low.

use super::*;
use crate::tests::listings::{all_of, list};
use anser_machine::SpaceLevel;
use anser_model::types::operation::{End, ListCommand, PageCommand};
use anser_model::types::pages::{Flush, FlushStep, PAGE_KEY_PREFIX, Page, PageKeys};
use anser_proto::Version;

fn push(seq: u64) -> Request {
    let items = vec![Bytes::from(vec![0; 20_000]); 2];
    request(seq, Command::List(ListCommand::Push { end: End::Back, items, needs_key: false }))
}

#[test]
fn collection_is_paged_popped_and_flushed_while_disk_space_is_low() {
    [Version::SIX, Version::SEVEN].into_iter().for_each(page_pop_and_flush);
}

fn page_pop_and_flush(version: Version) {
    let mut bench = empty();
    bench.step(Event::Fact(Fact::ClusterProtocol(version)));
    // An older release has stored the list without pages.
    let unpaged = proposal(ballot(1), push(1));
    assert_eq!(unpaged.backing(), None);
    bench.vote(accept(&unpaged));
    bench.set_space(SpaceLevel::Low);
    let pop = |seq, count| request(seq, Command::List(ListCommand::Pop { from: End::Front, count }));
    let frozen = bench.take_over(pop(2, 0)).backing().unwrap().frozen.clone().unwrap();
    let mut pages = Pages::default();
    let FlushStep::Write(built) = Flush::new(None, &frozen).advance(&pages) else { panic!("no pages") };
    let tree = built.last().map(Page::reference);
    for page in built {
        let place = bench.place(&key("k"));
        let write = PageCommand::Write { content: page.encoded().clone(), pending_at: Hlc(1) };
        let state = encode(&proposal(ballot(1), request(0, write.into())));
        let promised = ballot(1);
        let newer = None;
        // From protocol 7 on, the proposer has to ask for the reserve.
        let (action, vote) = if version == Version::SIX {
            (RegisterAction::Accept { state }, RegisterReply::Voted { promised, newer })
        } else {
            let vote = RegisterReply::VotedWithoutRoom { promised, newer, movable_bytes: 0 };
            (RegisterAction::AcceptFromReserve { state, is_last_resort: false }, vote)
        };
        let key = PageKeys::new(&key("k"), place.partition).key(page.reference().id);
        let refusals = bench
            .ask(bench.local(), ReplicaRequest::Register(Box::new(RegisterRequest { place, key, action })))
            .1;
        assert_eq!(bodies(refusals), []);
        let mut votes = bodies(bench.sync());
        if let [
            Body::Replicated(ReplicaReply::Register(RegisterReply::VotedWithoutRoom {
                movable_bytes, ..
            })),
        ] = &mut votes[..]
        {
            *movable_bytes = 0;
        }
        assert_eq!(votes, [reply(vote)]);
        pages.pinned.insert(page);
    }
    let (installed, _) =
        bench.proposed(propose(request(0, PageCommand::Install { flush: frozen.flush, tree }.into()), None));

    assert_eq!(bench.call(propose(pop(3, 1), None)), reply(RegisterReply::Faulted(Vec::from_iter(tree))));
    assert_eq!(bench.register(), installed, "a fault stores nothing");
    let (_, verdict) = bench.proposed(RegisterAction::Propose {
        requests: vec![pop(3, 1)],
        learned: None,
        prepared: None,
        pages,
        lacks_room: false,
        supersedes: false,
    });
    assert_eq!(verdict, Verdict::Replied(vec![Reply::Items(vec![vec![0; 20_000].into()])]));
    assert_eq!(bench.space_refusal(propose(push(4), None)), Some(Refusal::DiskFull));
    check_listings(&mut bench);
}

/// The partition holds the collection, two leaves and a branch.
fn check_listings(bench: &mut Bench) {
    let mut request = all_of(bench, "k");
    request.keys.has_values = false;
    assert_eq!(list(bench, &request).entries.len(), 1);
    request.keys.prefix = Bytes::from_static(&PAGE_KEY_PREFIX);
    assert_eq!(list(bench, &request).entries.len(), 3);
    request.keys.has_values = true;
    assert_eq!(list(bench, &request).entries.len(), 0);
}
