//! The edits of a layer in memory, as short runs of tuples.
//!
//! A change copies only the segments that it touches, and a rank adds up the effects of only one. With a
//! single run, the commands of a transaction on one key would take quadratic time.
//!
//! Invariant: the division into segments is invisible. It changes neither the encoding nor a comparison.

use super::run::{RunWriter, TUPLE_OVERHEAD_BYTES, TupleRun};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// Most edits of a segment.
const SEGMENT_EDITS_MAX: usize = 256;
/// A larger segment has only one edit.
const SEGMENT_BYTES_MAX: usize = 32 << 10;

pub(super) const REMOVES: u8 = 0;
const REPLACES: u8 = 1;
pub(super) const ADDS: u8 = 2;

/// A change of one tuple.
#[derive(Debug)]
pub(crate) struct TupleChange {
    pub name: Bytes,
    /// `None` removes the tuple.
    pub content: Option<Bytes>,
    /// Whether the tuple was visible before, in any layer.
    pub existed: bool,
}

/// Tuples in the order of their names, each with its effect. No segment is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct SegmentedRun {
    segments: Vec<Segment>,
    totals: EditTotals,
}

#[derive(Clone, Debug, Default)]
struct Segment {
    tuples: TupleRun,
    effects: Bytes,
    /// The sums of the earlier segments.
    before: EditTotals,
    /// The net number of tuples that this segment adds.
    growth: isize,
}

#[derive(Clone, Copy, Debug, Default)]
struct EditTotals {
    count: usize,
    /// The encoded size of the tuples, without their count.
    bytes: usize,
    /// The net number of added tuples.
    growth: isize,
}

impl SegmentedRun {
    pub const fn new() -> SegmentedRun {
        SegmentedRun { segments: Vec::new(), totals: EditTotals { count: 0, bytes: 0, growth: 0 } }
    }

    /// Tuples with one effect each. The segments share their buffers.
    pub fn of(tuples: TupleRun, effects: Bytes) -> SegmentedRun {
        let mut run = SegmentedRun::new();
        divide(tuples, effects, &mut run.segments);
        run.add_up();
        run
    }

    pub fn len(&self) -> usize {
        self.totals.count
    }

    /// The encoded size of the tuples and their effects.
    pub fn encoded_bytes(&self) -> usize {
        size_of::<u32>() + self.totals.bytes + self.totals.count
    }

    /// Appends the tuples as one run, and then their effects.
    pub fn encode_into(&self, out: &mut Vec<u8>) {
        TupleRun::encode_joined(self.segments.iter().map(|segment| &segment.tuples), out);
        self.segments.iter().for_each(|segment| out.extend_from_slice(&segment.effects));
    }

    /// The name of a tuple; `None` past the last one.
    pub fn name(&self, index: usize) -> Option<&[u8]> {
        let (segment, index) = self.locate(index)?;
        segment.tuples.name(index)
    }

    /// The name and content of a tuple.
    pub fn tuple(&self, index: usize) -> (&[u8], &[u8]) {
        self.locate(index).map(|(segment, index)| segment.tuples.tuple(index)).unwrap_or_default()
    }

    /// Like [`SegmentedRun::tuple`], but shares the segment's buffer.
    pub fn shared_tuple(&self, index: usize) -> (Bytes, Bytes) {
        self.locate(index).map(|(segment, index)| segment.tuples.shared_tuple(index)).unwrap_or_default()
    }

    pub fn effect(&self, index: usize) -> Option<u8> {
        let (segment, index) = self.locate(index)?;
        segment.effects.get(index).copied()
    }

    /// See [`TupleRun::has_content`].
    pub fn has_content(&self, mut tuples: Range<usize>, content: &[u8]) -> bool {
        while !tuples.is_empty()
            && let Some((segment, first)) = self.locate(tuples.start)
        {
            let count = tuples.len().min(segment.effects.len().saturating_sub(first)).max(1);
            if segment.tuples.has_content(first..first + count, content) {
                return true;
            }
            tuples.start += count;
        }
        false
    }

    /// The number of tuples before `name`.
    pub fn rank(&self, name: &[u8]) -> usize {
        self.partition_point(|other| other < name)
    }

    /// The index of the tuple with this name.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        Some(self.rank(name)).filter(|index| self.name(*index) == Some(name))
    }

    /// See [`TupleRun::partition_point`].
    pub fn partition_point(&self, holds: impl Fn(&[u8]) -> bool) -> usize {
        let segment = self.segments.get(self.last_segment(&holds));
        segment.map_or(0, |segment| segment.before.count + segment.tuples.partition_point(holds))
    }

    /// The net number of tuples that the edits before a name add.
    pub fn growth_before(&self, name: &[u8]) -> isize {
        let Some(segment) = self.segments.get(self.last_segment(|other| other < name)) else { return 0 };
        let earlier = segment.effects.get(..segment.tuples.rank(name)).unwrap_or_default();
        segment.before.growth + growth_of(earlier)
    }

    /// Applies sorted changes to distinct tuples.
    pub fn change(&mut self, mut changes: &[TupleChange]) {
        // From the end, so that the positions of the remaining segments stay the same.
        let mut pieces = Vec::new();
        while let Some(last) = changes.last() {
            if self.segments.is_empty() {
                self.segments.push(Segment::default());
            }
            let position = self.last_segment(|first| first <= &last.name[..]);
            let Some(segment) = self.segments.get(position) else { break };
            let least = if position == 0 { &[] } else { segment.tuples.tuple(0).0 };
            // The last change always belongs here, also if malformed tuples are out of order.
            let own_start = changes.partition_point(|change| change.name < least).min(changes.len() - 1);
            let (earlier, own) = changes.split_at(own_start);
            let (tuples, effects) = segment.with(own);
            divide(tuples, effects, &mut pieces);
            self.segments.splice(position..=position, pieces.drain(..));
            changes = earlier;
        }
        self.add_up();
    }

    /// The position of the last segment whose first name satisfies a condition; 0 if there is none.
    fn last_segment(&self, holds: impl Fn(&[u8]) -> bool) -> usize {
        let later = self.segments.get(1..).unwrap_or_default();
        later.partition_point(|segment| holds(segment.tuples.tuple(0).0))
    }

    /// The segment of a tuple, and the tuple's index there.
    fn locate(&self, index: usize) -> Option<(&Segment, usize)> {
        if index >= self.len() {
            return None;
        }
        let position = self.segments.partition_point(|segment| segment.before.count <= index);
        let segment = self.segments.get(position.checked_sub(1)?)?;
        Some((segment, index - segment.before.count))
    }

    fn add_up(&mut self) {
        let mut totals = EditTotals::default();
        for segment in &mut self.segments {
            segment.before = totals;
            totals.count += segment.effects.len();
            totals.bytes += segment.tuples.encoded_bytes() - size_of::<u32>();
            totals.growth += segment.growth;
        }
        self.totals = totals;
    }
}

impl PartialEq for SegmentedRun {
    fn eq(&self, other: &SegmentedRun) -> bool {
        let is_equal =
            |index| self.tuple(index) == other.tuple(index) && self.effect(index) == other.effect(index);
        self.len() == other.len() && (0..self.len()).all(is_equal)
    }
}

impl Eq for SegmentedRun {}

impl Segment {
    /// The tuples and the effects of this segment, with sorted changes.
    fn with(&self, changes: &[TupleChange]) -> (TupleRun, Bytes) {
        let count = self.tuples.len() + changes.len();
        let added_bytes: usize = changes.iter().map(TupleChange::bytes).sum();
        let mut tuples = RunWriter::with_capacity(count, self.tuples.encoded_bytes() + added_bytes);
        let mut effects = Vec::with_capacity(count);
        let mut copied = 0;
        for TupleChange { name, content, existed } in changes {
            let index = self.tuples.rank(name).max(copied);
            tuples.copy(&self.tuples, copied..index);
            effects.extend_from_slice(self.effects.get(copied..index).unwrap_or_default());
            let is_edited = self.tuples.name(index) == Some(name);
            copied = index + usize::from(is_edited);
            let is_below = if is_edited { self.effects.get(index) != Some(&ADDS) } else { *existed };
            let Some(effect) = effect_of(content.is_some(), is_below) else { continue };
            effects.push(effect);
            tuples.push(name, content.as_deref().unwrap_or_default());
        }
        tuples.copy(&self.tuples, copied..self.tuples.len());
        effects.extend_from_slice(self.effects.get(copied..).unwrap_or_default());
        (tuples.finish(), effects.into())
    }
}

impl TupleChange {
    fn bytes(&self) -> usize {
        TUPLE_OVERHEAD_BYTES + self.name.len() + self.content.as_ref().map_or(0, Bytes::len)
    }
}

/// Appends the segments of some edits. It halves them, since a full segment would split again at once.
fn divide(mut tuples: TupleRun, mut effects: Bytes, segments: &mut Vec<Segment>) {
    let count = tuples.len();
    if count > SEGMENT_EDITS_MAX || (count > 1 && tuples.encoded_bytes() > SEGMENT_BYTES_MAX) {
        divide(tuples.split_to(count / 2), effects.split_to(count / 2), segments);
        divide(tuples, effects, segments);
    } else if count > 0 {
        let growth = growth_of(&effects);
        segments.push(Segment { tuples, effects, before: EditTotals::default(), growth });
    }
}

/// The net number of tuples that some effects of one segment add.
fn growth_of(effects: &[u8]) -> isize {
    // The sum cannot overflow, and an unchecked one is vectorized.
    let sum = effects.iter().fold(0_u16, |sum, effect| sum.wrapping_add(u16::from(*effect)));
    usize::from(sum).cast_signed() - effects.len().cast_signed() * isize::from(REPLACES)
}

/// `None` if neither this layer nor those below have the tuple, so that it needs no edit.
pub(super) fn effect_of(is_written: bool, is_below: bool) -> Option<u8> {
    match (is_written, is_below) {
        (false, false) => None,
        (false, true) => Some(REMOVES),
        (true, true) => Some(REPLACES),
        (true, false) => Some(ADDS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::vec;
    use xxhash_rust::xxh3::xxh3_64;

    fn name(number: u64) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn decoded(run: &SegmentedRun) -> SegmentedRun {
        let mut out = Vec::new();
        run.encode_into(&mut out);
        assert_eq!(out.len(), run.encoded_bytes());
        let mut effects = Bytes::from(out);
        SegmentedRun::of(TupleRun::split_from(&mut effects).unwrap(), effects)
    }

    #[test]
    fn random_changes_agree_with_a_map() {
        let mut draws = (0_u64..).map(|seed| xxh3_64(&seed.to_le_bytes()));
        let mut draw = |limit: u64| draws.next().unwrap() % limit;
        let mut run = SegmentedRun::new();
        let mut model = BTreeMap::new();
        let mut segments_max = 0;
        for round in 0..200 {
            let step = 1 + draw(9);
            let start = draw(3000);
            let removes = draw(3) == 0;
            let mut changes = Vec::new();
            for number in (0..draw(400)).map(|index| start + index * step) {
                let bytes = if draw(500) == 0 { 40_000 } else { draw(20) };
                let content = (!removes).then(|| Bytes::from(vec![round; bytes as usize]));
                // The layers below have these tuples.
                let existed = number > 2000 && number % 3 == 0;
                match effect_of(!removes, existed) {
                    Some(effect) => model.insert(name(number), (effect, content.clone().unwrap_or_default())),
                    None => model.remove(&name(number)),
                };
                changes.push(TupleChange { name: name(number), content, existed });
            }
            run.change(&changes);
            segments_max = segments_max.max(run.segments.len());
            if round % 20 != 19 {
                continue;
            }
            let mut growth = 0;
            for (index, (name, (effect, content))) in model.iter().enumerate() {
                assert_eq!((run.find(name), run.effect(index)), (Some(index), Some(*effect)));
                assert_eq!((run.tuple(index).1, run.growth_before(name)), (&content[..], growth));
                growth += isize::from(*effect) - 1;
            }
            assert_eq!((run.len(), run.name(model.len())), (model.len(), None));
            assert!(decoded(&run) == run);
            run = decoded(&run);
        }
        assert!(segments_max > 10);
    }

    #[test]
    fn additions_at_either_end_copy_only_one_short_segment() {
        let mut run = SegmentedRun::new();
        let buffers = |run: &SegmentedRun| Vec::from_iter(run.segments.iter().map(|it| it.effects.as_ptr()));
        for number in (1..2000).flat_map(|distance| [5000 + distance, 5000 - distance]) {
            let before = run.clone();
            run.change(&[TupleChange { name: name(number), content: Some(name(0)), existed: false }]);
            let kept = buffers(&before);
            assert!(buffers(&run).iter().filter(|buffer| !kept.contains(buffer)).count() <= 2);
        }
        let lengths = SEGMENT_EDITS_MAX / 2..=SEGMENT_EDITS_MAX;
        assert!(run.segments.iter().all(|segment| lengths.contains(&segment.tuples.len())));
    }
}
