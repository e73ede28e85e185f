//! The choice of a point, as a table. Times are in seconds.

use super::*;
use crate::backup::repository::{KeyspaceProgress, Timeline};

const ID: KeyspaceId = KeyspaceId(1);

/// A generation that was written during `period`, and whose last round by the requested time has these times.
fn view(
    number: u64,
    period: (u64, u64),
    complete_s: Option<u64>,
    round: Option<(u64, u64)>,
) -> GenerationView {
    let period = Some(WritingPeriod {
        epoch: 0,
        first_ms: period.0 * 1000,
        last_ms: period.1 * 1000,
        complete_ms: complete_s.map(|seconds| seconds * 1000),
    });
    let saved = round.map(progress);
    GenerationView { number, period, intact_rounds: saved.clone(), saved, ..GenerationView::default() }
}

fn progress((started_s, ended_s): (u64, u64)) -> Progress {
    let round = Some(Point {
        first_segment: 1,
        last_segment: 1,
        started_ms: started_s * 1000,
        ended_ms: ended_s * 1000,
    });
    let keyspaces = vec![KeyspaceProgress { round, ..KeyspaceProgress::new(ID) }];
    Progress { keyspaces, newest_round: round, ..Progress::default() }
}

/// The generation, with only this round before its damage.
fn damaged(view: GenerationView, intact: Option<(u64, u64)>) -> GenerationView {
    GenerationView { intact_rounds: intact.map(progress), ..view }
}

fn hiding(view: GenerationView) -> GenerationView {
    GenerationView { hides_points: true, ..view }
}

fn unreadable(number: u64) -> GenerationView {
    hiding(GenerationView { number, ..GenerationView::default() })
}

/// The generation, which lists the keyspace but has no point of it.
fn stalled(mut view: GenerationView) -> GenerationView {
    for state in [&mut view.saved, &mut view.intact_rounds].into_iter().flatten() {
        state.keyspaces[0].round = None;
    }
    view
}

/// The generation and the end of the chosen round, and the loss.
fn chosen(views: &[GenerationView], before_s: Option<u64>, generation: Option<u64>) -> String {
    let query = PointQuery { before_ms: before_s.map(|seconds| seconds * 1000), generation };
    let PointChoice { intact, loss } = match choose(views, query) {
        Ok(choice) => choice.keyspaces[0].round,
        Err(reason) => return format!("{reason:?}"),
    };
    let point = intact.map(|stored| format!("{} at {}", stored.generation, stored.point.ended_ms / 1000));
    format!("{}, {loss:?}", point.as_deref().unwrap_or("none"))
}

/// A generation that ended at 50, with a round that started at 49.
fn old() -> GenerationView {
    view(1, (10, 50), Some(10), Some((49, 50)))
}

/// Its successor, whose copy lasted from 40 to 55.
fn copy() -> GenerationView {
    view(2, (41, 55), Some(55), Some((40, 55)))
}

/// That successor, with a later round.
fn current() -> GenerationView {
    view(2, (41, 70), Some(55), Some((69, 70)))
}

#[test]
fn point_that_started_last_is_chosen() {
    let unfinished = view(2, (21, 30), None, Some((20, 30)));
    for (case, views, expected) in [
        ("no generation", vec![], "NoPoint"),
        ("unfinished first copy", vec![view(1, (10, 20), None, None)], "NoPoint"),
        ("later round", vec![old(), current()], "2 at 70, Nothing"),
        ("round during the copy", vec![old(), copy()], "1 at 50, Nothing"),
        ("copy in progress", vec![old(), view(2, (41, 55), None, None)], "1 at 50, Nothing"),
        ("successor that never completed", vec![old(), unfinished], "1 at 50, Nothing"),
        ("stalled keyspace", vec![old(), stalled(current())], "1 at 50, Nothing"),
        ("unfinished keyspace", vec![stalled(old())], "none, Nothing"),
    ] {
        for before_s in [None, Some(80)] {
            assert_eq!(chosen(&views, before_s, None), expected, "{case}");
        }
    }
}

#[test]
fn damage_costs_only_the_points_that_need_it() {
    let still_written = view(1, (10, 90), Some(10), Some((49, 50)));
    for (case, views, expected) in [
        ("last round", vec![damaged(old(), Some((19, 20)))], "1 at 20, LastPoint(1)"),
        ("first copy", vec![damaged(old(), None)], "none, LastPoint(1)"),
        ("last preamble", vec![hiding(old())], "1 at 50, LastPoint(1)"),
        ("everything", vec![unreadable(1)], "Damaged(1)"),
        ("old generation", vec![hiding(damaged(old(), None)), current()], "2 at 70, Nothing"),
        ("round during the copy", vec![damaged(old(), None), copy()], "2 at 55, OverlappingPoints(1)"),
        ("older copy", vec![old(), damaged(copy(), None)], "1 at 50, Nothing"),
        ("new generation", vec![old(), damaged(current(), None)], "1 at 50, LastPoint(2)"),
        ("unreadable successor", vec![old(), unreadable(2)], "1 at 50, LastPoint(2)"),
        ("successor of a later time", vec![still_written, unreadable(2)], "1 at 50, Nothing"),
        ("stalled keyspace", vec![unreadable(1), stalled(current())], "none, LastPoint(1)"),
    ] {
        assert_eq!(chosen(&views, Some(80), None), expected, "{case}");
    }
}

#[test]
fn time_that_two_generations_claim_needs_a_choice() {
    let ambiguous = "Ambiguous { older: 1, newer: 2 }";
    let behind = [old(), view(2, (2, 90), Some(2), Some((1, 2)))];
    let corrected = [old(), view(2, (2, 90), Some(2), Some((59, 60)))];
    let unfinished = [old(), view(2, (2, 2), None, Some((1, 2)))];
    let ahead = [view(1, (10, 900), Some(10), Some((49, 50))), current()];
    let newest_ahead = [view(1, (10, 900), Some(10), Some((899, 900))), current()];
    for (case, views, before_s, generation, expected) in [
        ("behind", &behind, Some(80), None, ambiguous),
        ("behind, first", &behind, Some(80), Some(1), "1 at 50, Nothing"),
        ("behind, second", &behind, Some(80), Some(2), "2 at 2, Nothing"),
        ("behind, newest", &behind, None, None, "2 at 2, Nothing"),
        ("behind, no such generation", &behind, Some(80), Some(3), "NoPoint"),
        ("behind, incomplete", &unfinished, Some(80), None, ambiguous),
        ("corrected", &corrected, Some(80), None, "2 at 60, Nothing"),
        ("ahead", &ahead, Some(80), None, ambiguous),
        ("ahead, second", &ahead, Some(80), Some(2), "2 at 70, Nothing"),
        ("ahead, newest", &newest_ahead, None, None, "2 at 70, Nothing"),
    ] {
        assert_eq!(chosen(views, before_s, generation), expected, "{case}");
    }
}

#[test]
fn point_of_a_clock_that_jumped_back_needs_a_choice_within_the_jump() {
    let mut views = [old()];
    views[0].saved.as_mut().unwrap().timeline = Some(Timeline { behind_ms: 90_000, ..Timeline::default() });
    for (before_s, generation, expected) in [
        (Some(139), None, "Doubtful { generation: 1, behind_ms: 90000 }"),
        (Some(139), Some(1), "1 at 50, Nothing"),
        (Some(140), None, "1 at 50, Nothing"),
        (None, None, "1 at 50, Nothing"),
    ] {
        assert_eq!(chosen(&views, before_s, generation), expected, "{before_s:?}");
    }
}
