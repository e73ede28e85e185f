//! Fuzzes pages, images, and the layers of paged registers. Decoding does not check their tuples, so every
//! read, edit and flush must end without a panic, whatever the tuples are. The same holds for a register's
//! packed results, which only a proposal unpacks.
#![no_main]

use anser_model::types::operation::{Command, End, Environment, GroupCommand, Image, ListCommand, MapCommand, MemberRange, PageCommand, PieceCommand, Reply, Revision, SortedSetCommand, StreamCommand, StreamTrim, TrimThreshold};
use anser_model::types::pages::{Flush, FlushId, FlushStep, Page, PageExtensions, PageSizes, Pages};
use anser_model::state::register::{Paging, ProposingReplica, Register, Request, Room};
use anser_model::{Hlc, KeyState, RequestId};
use bytes::Bytes;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let flush = FlushId([1; 3]);
    if let Some(page) = Page::decode(flush, Bytes::copy_from_slice(input)) {
        assert!(page.references().all(|child| child.height + 1 == page.reference().height));
        assert_eq!(page.reference().bytes as usize, input.len());
    }
    if let Ok(state) = KeyState::decode(input) {
        let register = state.into_register();
        propose(&mut register.clone(), vec![Command::Get], &Pages::default());
        exercise(register);
    }
    if let Some(content) = postcard::from_bytes::<Image>(input).ok().and_then(|image| image.decode()) {
        let environment = Environment {
            next_revision: Revision(1),
            now_ms: 0,
            default_ttl_ms: None,
            writer: 0,
            value_bytes_max: 0,
            can_page: true,
        };
        let (reply, _) = content.read(&Command::Piece(PieceCommand::Image), &Pages::default(), &environment);
        assert!(matches!(reply, Reply::Image(image) if image.decode() == Some(content)));
    }
});

/// Runs commands before and after the frozen edits become the whole tree.
fn exercise(mut register: Register) {
    let Some(frozen) = register.backing().and_then(|backing| backing.frozen.clone()) else { return };
    let mut pages = Pages::default();
    let mut flush = Flush::new(None, &frozen);
    let tree = loop {
        match flush.advance(&pages) {
            FlushStep::Write(built) => built.into_iter().for_each(|page| pages.pinned.insert(page)),
            FlushStep::Done(tree) => break tree,
            FlushStep::Load(_) => panic!("there is no old tree"),
        }
    };
    let commands = vec![
        Command::Get,
        Command::Piece(PieceCommand::Read(None)),
        Command::List(ListCommand::Remove { item: "9".into(), count: -1 }),
        Command::List(ListCommand::Push { end: End::Front, items: vec!["a".into()], needs_key: true }),
        Command::Map(MapCommand::Increment { field: "9".into(), by: 1 }),
        Command::SortedSet(SortedSetCommand::Rank { member: "9".into(), from: End::Back }),
        Command::SortedSet(SortedSetCommand::Pop { from: End::Front, count: 2 }),
        StreamCommand::Info { full: Some(9) }.into(),
        GroupCommand::ReadNew { consumer: "c".into(), count: 2, needs_ack: true }.on("g".into()).into(),
        GroupCommand::Destroy.on("g".into()).into(),
        Command::List(ListCommand::Trim(1, -2)),
        Command::SortedSet(SortedSetCommand::RemoveRange(MemberRange::Ranks(1, 2))),
        StreamCommand::Trim(StreamTrim { keep: TrimThreshold::MaxLength(1), approximate_limit: None }).into(),
        Command::Piece(PieceCommand::Read(None)),
    ];
    propose(&mut register.clone(), commands.clone(), &pages);
    propose(&mut register, vec![PageCommand::Install { flush: frozen.flush, tree }.into()], &pages);
    propose(&mut register, commands, &pages);
}

fn propose(register: &mut Register, commands: Vec<Command>, pages: &Pages) {
    let ballot = register.promised();
    let issued = Hlc(u64::MAX);
    let proposer = ProposingReplica {
        owner: ballot.owner,
        clock: Hlc(1),
        tick_ms: 0,
        floor: Hlc(0),
gc_generation: anser_model::GcGeneration(0),
        issued_max: issued,
        default_ttl_ms: None,
        value_bytes_max: 0, confirmed_ms: None, reply_silence_ms: 300_000, room: Room::Enough };
    let request = Request { rid: RequestId { writer: 0, seq: 0 }, issued, retry: false, commands, extension: None };
    let extensions = Some(PageExtensions { removal_bytes: 0, unsized_bytes: 0 });
    let sizes = Some(PageSizes { extensions, ..PageSizes::default() });
    register.propose_paged(&proposer, Some(ballot), &[request], Paging { sizes, pages });
}
