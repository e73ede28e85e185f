//! Random commands of each type, over few enough names that they often meet.

mod stream;

use crate::types::operation::*;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

pub struct Random {
    state: u64,
    /// Whether all members of a sorted set get one score, so that their names are ordered.
    has_one_score: bool,
}

impl Random {
    pub fn new(seed: u64) -> Random {
        Random { state: seed, has_one_score: seed.is_multiple_of(3) }
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.state = xxh3_64(&self.state.to_le_bytes());
        self.state % bound
    }

    pub fn command(&mut self, kind: Kind) -> Command {
        match (self.below(200), kind) {
            (0, _) => Command::Key(KeyCommand::Delete),
            (1, _) => Command::Key(KeyCommand::Expire {
                expiry: Expiry::AtMs(u64::MAX),
                presence: Presence::Any,
                comparison: Comparison::Any,
            }),
            (2..5, _) => Command::SortedSet(SortedSetCommand::Operand),
            (5, _) => Command::String(StringCommand::Get),
            (6..12, _) => Command::Get,
            (_, Kind::Stream) => {
                Command::Stream { command: Box::new(self.on_stream()), at_ms: Some(self.below(5)) }
            }
            (_, Kind::List) => Command::List(self.on_list()),
            (_, Kind::Set) => Command::Set(self.on_set()),
            (_, Kind::SortedSet) => Command::SortedSet(self.on_sorted_set()),
            (_, Kind::Map | Kind::String) => Command::Map(self.on_map()),
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    fn several<T>(&mut self, draw: impl Fn(&mut Random) -> T) -> Vec<T> {
        (0..self.pick(&[1, 1, 2, 5, 30])).map(|_| draw(self)).collect()
    }

    /// Some names are empty, prefixes of others, or larger than a page.
    fn name(&mut self) -> Bytes {
        match self.below(150) {
            number @ 0..4 => vec![0; number as usize].into(),
            number @ 4..10 => format!("{number:x>300}").into(),
            number => (number - 10).to_string().into(),
        }
    }

    fn index(&mut self) -> i64 {
        let near = self.below(160) as i64 - 80;
        self.pick(&[0, -1, i64::MIN, i64::MAX, near, near, near, near / 8])
    }

    fn end(&mut self) -> End {
        self.pick(&[End::Front, End::Back])
    }

    fn limit(&mut self) -> Option<u64> {
        self.pick(&[None, None, Some(0), Some(2), Some(25), Some(u64::MAX)])
    }

    fn score(&mut self) -> Score {
        let near = self.below(40) as f64 / 2.0 - 10.0;
        let any = self.pick(&[-0.0, f64::INFINITY, f64::NEG_INFINITY, -5e-324, near, near, near, near]);
        Score::new(if self.has_one_score { 0.0 } else { any }).unwrap()
    }

    fn bound<T>(&mut self, draw: impl Fn(&mut Random) -> T) -> Bound<T> {
        match self.below(8) {
            0 => Bound::Lowest,
            1 => Bound::Highest,
            2..5 => Bound::Included(draw(self)),
            _ => Bound::Excluded(draw(self)),
        }
    }

    fn range(&mut self) -> MemberRange {
        match self.below(3) {
            0 => MemberRange::Ranks(self.index(), self.index()),
            1 => MemberRange::Scores(self.bound(Random::score), self.bound(Random::score)),
            _ => MemberRange::Names(self.bound(Random::name), self.bound(Random::name)),
        }
    }

    fn on_list(&mut self) -> ListCommand {
        match self.below(40) {
            0..10 => {
                ListCommand::Push { end: self.end(), items: self.several(Random::name), needs_key: false }
            }
            10..14 => ListCommand::Insert { pivot: self.name(), side: self.end(), item: self.name() },
            14..17 => ListCommand::Set { index: self.index(), item: self.name() },
            17..21 => ListCommand::Remove { item: self.name(), count: self.pick(&[0, 1, -1, 2, i64::MIN]) },
            21 => ListCommand::Trim(self.index(), self.index()),
            22..24 => ListCommand::Trim(self.below(9) as i64, -1 - self.below(9) as i64),
            24..27 => ListCommand::Range(self.index(), self.index()),
            27 => ListCommand::Length,
            28..31 => ListCommand::Get(self.index()),
            31..35 => ListCommand::Find {
                item: self.name(),
                from: self.end(),
                skip: self.below(2),
                limit: self.limit(),
                compared_max: self.limit(),
            },
            _ => ListCommand::Pop { from: self.end(), count: self.below(12) },
        }
    }

    fn on_map(&mut self) -> MapCommand {
        match self.below(16) {
            0..4 => MapCommand::Set(self.several(|random| (random.name(), random.name()))),
            4 => MapCommand::SetIfAbsent { field: self.name(), value: self.name() },
            5..8 => MapCommand::Remove(self.several(Random::name)),
            8 => MapCommand::Increment { field: self.name(), by: self.index() },
            9 => MapCommand::IncrementDecimal { field: self.name(), by: "0.5".into() },
            10 => MapCommand::All,
            11 => MapCommand::Fields,
            12 => MapCommand::Values,
            13 => MapCommand::Length,
            _ => MapCommand::Get(self.several(Random::name)),
        }
    }

    fn on_set(&mut self) -> SetCommand {
        match self.below(9) {
            0..3 => SetCommand::Add(self.several(Random::name)),
            3..6 => SetCommand::Remove(self.several(Random::name)),
            6 => SetCommand::Members,
            7 => SetCommand::Length,
            _ => SetCommand::Contains(self.several(Random::name)),
        }
    }

    fn on_sorted_set(&mut self) -> SortedSetCommand {
        let presence = self.pick(&[Presence::Any, Presence::Any, Presence::Absent, Presence::Present]);
        let comparison = self.pick(&[Comparison::Any, Comparison::Greater, Comparison::Less]);
        match self.below(22) {
            0..7 => {
                let members = self.several(|random| (random.name(), random.score()));
                SortedSetCommand::Add { members, presence, comparison, counts_changed: self.below(2) == 0 }
            }
            7 => SortedSetCommand::Increment { member: self.name(), by: self.score(), presence, comparison },
            8 => SortedSetCommand::Remove(self.several(Random::name)),
            9 => SortedSetCommand::RemoveRange(self.range()),
            10 => SortedSetCommand::Scores(self.several(Random::name)),
            11 => SortedSetCommand::Length,
            12..14 => SortedSetCommand::Count(self.range()),
            14..16 => SortedSetCommand::Rank { member: self.name(), from: self.end() },
            16 => SortedSetCommand::Pop { from: self.end(), count: self.below(8) },
            _ => SortedSetCommand::Range {
                range: self.range(),
                from: self.end(),
                skip: self.pick(&[0, 0, 3, u64::MAX]),
                limit: self.limit(),
            },
        }
    }
}
