//! The golden bytes of pages, their keys and their registers. They also pin the shape of a flush's tree.

use super::*;
use crate::types::operation::*;
use crate::{Key, PartitionId};

fn line(name: &str, bytes: &[u8]) -> String {
    format!("{name} {}\n", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}

/// A collection with a retired tree, a tree, frozen edits and edits.
fn sample(write: impl Fn(usize) -> Command, removal: Command) -> Store {
    let mut store = Store::new(PageSizes { edits_bytes: 1, page_bytes: 130, ..TINY });
    store.propose((0..8).map(&write).collect());
    store.flush();
    store.run(write(8));
    store.flush();
    store.run(write(9));
    store.run(removal);
    store
}

fn samples() -> [Store; 2] {
    let add = |number: usize| {
        let members = vec![(number.to_string().into(), Score::new(number as f64 - 3.0).unwrap())];
        Command::SortedSet(SortedSetCommand::Add {
            members,
            presence: Presence::Any,
            comparison: Comparison::Any,
            counts_changed: false,
        })
    };
    let lowest = Command::SortedSet(SortedSetCommand::Pop { from: End::Front, count: 1 });
    [sample(|number| push(number..number + 1, 1), pop(1)), sample(add, lowest)]
}

/// Collections with the extensions, whose frozen edits and edits have range tombstones.
fn extended_samples() -> Vec<Store> {
    let mut list = Store::new(PageSizes { edits_bytes: 1, page_bytes: 130, ..EXTENDED });
    list.run(push(0..24, 8));
    list.flush();
    list.run(Command::List(ListCommand::Trim(3, -4)));
    list.run(Command::List(ListCommand::Trim(3, -1)));
    let mut set = Store::new(list.sizes);
    set.run(trims::add_members(0..8, 1));
    set.flush();
    set.run(trims::remove_ranks(1, 2));
    set.run(trims::remove_ranks(3, 4));
    vec![list, set]
}

/// An absent key, an expiring string, and the paged samples.
fn images() -> Vec<Image> {
    let string = Entry { value: Value::Bytes("text".into()), revision: Revision(1), expires_at_ms: Some(2) };
    let unpaged =
        [None, Some(&string)].map(|entry| Image::of(entry, &BaseLayers::new(None, None, &Pages::default())));
    unpaged.into_iter().chain(samples().map(|store| store.register.guess())).collect()
}

#[test]
fn damaged_images_are_refused_or_differ() {
    for image in images().into_iter().chain(extended_samples().iter().map(|store| store.register.guess())) {
        let content = image.decode().unwrap();
        let encoded = postcard::to_allocvec(&image).unwrap();
        for at in 0..encoded.len() {
            let mut damaged = encoded.clone();
            damaged[at] ^= 0x11;
            let decoded = postcard::from_bytes::<Image>(&damaged).ok().and_then(|image| image.decode());
            assert_ne!(decoded.as_ref(), Some(&content));
        }
    }
}

#[test]
fn pages_and_their_registers_have_their_golden_bytes() {
    let mut text = String::new();
    let keys = PageKeys::new(&Key::new("jobs").unwrap(), PartitionId(258));
    for store in samples() {
        let tree = store.backing().tree.unwrap();
        text += &line("key", keys.key(tree.id).as_bytes());
        text.extend(store.pages.values().map(|page| line("page", page.encoded())));
        text += &line("key_state", &KeyState::from(store.register).encode());
        let commands = [
            PageCommand::Write { content: "page".into(), pending_at: Hlc(5) },
            PageCommand::Delete,
            PageCommand::Install { flush: tree.id.flush, tree: Some(tree) },
            PageCommand::Abandon(tree.id.flush),
            PageCommand::Forget(tree.id),
        ];
        text += &line("commands", &postcard::to_allocvec(&commands.map(Command::from)).unwrap());
    }
    let [_, mut store] = samples();
    let bookmark = Bookmark { kind: Kind::SortedSet, after: "1".into(), through: "2".into() };
    let scan = PieceCommand::Scan { kind: Kind::SortedSet, cursor: 1, count: 2 };
    for read in [PieceCommand::ReadUpTo(1), scan, PieceCommand::Read(Some(bookmark))].map(Command::Piece) {
        text += &line("read", &postcard::to_allocvec(&(read.clone(), store.run(read))).unwrap());
    }
    let load = PieceCommand::Load(Vec::from_iter(store.backing().tree));
    let reads = [PieceCommand::Image, PieceCommand::Peek, load].map(Command::Piece);
    text += &line("commands", &postcard::to_allocvec(&reads).unwrap());
    for image in images() {
        text += &line("image", &postcard::to_allocvec(&image).unwrap());
        text += &line("digest", &image.digest().0);
    }
    for sizes in [None, Some(TINY)] {
        let mut store = Store::new(sizes);
        store.run(streams::write(streams::sample()));
        text += &line("key_state", &KeyState::from(store.register).encode());
    }
    text += &line("stream", &postcard::to_allocvec(&streams::sample()).unwrap());
    text += &line("stream", streams::sample().to_json().as_bytes());
    for store in extended_samples() {
        assert!(store.has_range_tombstones());
        text += &line("page", store.pages[&store.backing().tree.unwrap().id].encoded());
        text += &line("image", &postcard::to_allocvec(&store.register.guess()).unwrap());
        text += &line("key_state", &KeyState::from(store.register).encode());
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/types/pages/tests/golden.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}

#[test]
fn damaged_encodings_are_refused_or_canonical() {
    for store in samples().into_iter().chain(extended_samples()) {
        let state = KeyState::from(store.register);
        let encoded = state.encode();
        let stripped = state.without_values();
        assert_eq!(KeyState::decode_without_values(&encoded).as_ref(), Ok(&stripped));
        assert_eq!(KeyState::decode(&stripped.encode()), Ok(stripped));
        for at in 0..encoded.len() {
            assert!(KeyState::decode(&encoded[..at]).is_err());
            let mut damaged = encoded.to_vec();
            damaged[at] ^= 0x11;
            assert!(KeyState::decode(&damaged).ok().is_none_or(|state| state.encode() == damaged));
        }
        for (id, page) in &store.pages {
            assert_eq!(Page::decode(id.flush, page.encoded().clone()).as_ref(), Some(page));
            assert!(
                (0..page.encoded().len())
                    .all(|cut| Page::decode(id.flush, page.encoded().slice(..cut)).is_none())
            );
        }
    }
}

#[test]
fn page_keys_name_their_partition_and_differ_between_collections() {
    let page = PageId { flush: FlushId([1, 2, 3]), hash: [4; 16] };
    let [first, second] =
        ["a", "b"].map(|name| PageKeys::new(&Key::new(name).unwrap(), PartitionId(7)).key(page));
    assert_ne!(first, second);
    assert_eq!([page_partition(first.as_bytes()), page_partition(b"a")], [Some(PartitionId(7)), None]);
}
