//! Writes a window in pieces that the cluster accepts, and continues one that an earlier import began.
//!
//! Invariant: a piece is written only after all members before it, in the same order, are known to be stored.

use super::row::Content;
use super::target::JobError;
use super::window::{MemberWindow, Order};
use crate::bulk::saved::Piece;
use crate::failure::FailureKind;
use anser_client::types::StoredCollection;
use anser_model::types::operation::Collection;

/// Writes all members of a window through `write`, which stores one piece.
pub(super) async fn store<F>(window: &MemberWindow, write: impl Fn(Content) -> F) -> Result<(), JobError>
where
    F: Future<Output = Result<(), JobError>>,
{
    let mut pieces = window.pieces(Order::ByScore);
    let Some(first) = pieces.next() else { return store_original(window, &write).await };
    match write(first).await {
        Ok(()) => {}
        // The original pieces are smaller, and may fit the cluster's `max_value`.
        Err(error) if error.exceeds_limit || may_be_begun(window, &error) => {
            return store_original(window, &write).await;
        }
        Err(error) => return Err(error),
    }
    for piece in pieces {
        match store_halving(window, piece, &write).await {
            Ok(()) => {}
            Err(error) if may_be_begun(window, &error) => return store_original(window, &write).await,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether an earlier import may have ended within the window, after pieces that were cut differently.
fn may_be_begun(window: &MemberWindow, error: &JobError) -> bool {
    error.failure.kind == FailureKind::Conflict && window.place.offset > 0
}

async fn store_original<F>(window: &MemberWindow, write: &impl Fn(Content) -> F) -> Result<(), JobError>
where
    F: Future<Output = Result<(), JobError>>,
{
    for piece in window.pieces(Order::Original) {
        write(piece).await?;
    }
    Ok(())
}

/// Writes a piece or, if it is refused, its halves. The refusal of a single member ends this.
async fn store_halving<F>(
    window: &MemberWindow,
    piece: Content,
    write: &impl Fn(Content) -> F,
) -> Result<(), JobError>
where
    F: Future<Output = Result<(), JobError>>,
{
    let mut pending = vec![piece];
    while let Some(piece) = pending.pop() {
        match write(piece.clone()).await {
            Ok(()) => {}
            Err(error) if error.exceeds_limit || may_be_begun(window, &error) => {
                let [first, second] = halves(&piece).ok_or(error)?;
                pending.extend([second, first]);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The lower and the upper half of a piece, by score; `None` if it has fewer than two members.
fn halves(content: &Content) -> Option<[Content; 2]> {
    let Content::Collection { collection, revision, piece: Some(piece), .. } = content else { return None };
    let mut lower = collection.elements().scored();
    if lower.len() < 2 {
        return None;
    }
    let upper = lower.split_off(lower.len() / 2);
    let lower_place = Piece { offset: piece.offset, is_last: false };
    let upper_place = Piece { offset: piece.offset.saturating_add(lower.len() as u64), ..*piece };
    Some([(lower, lower_place), (upper, upper_place)].map(|(members, place)| Content::Collection {
        collection: StoredCollection::new(Collection::sorted_set(members), collection.expires_at_ms),
        hidden: 0,
        revision: *revision,
        piece: Some(place),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Failure;
    use anser_model::types::operation::Score;
    use bytes::Bytes;
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    /// The members of earlier windows are numbered below this.
    const START: u8 = 5;
    const END: u8 = 35;
    /// Ten members fill a rearranged piece.
    const NAME_BYTES: usize = 300 * 1024;

    /// Ten pieces of three members, whose scores are scattered.
    fn window() -> MemberWindow {
        let member = |number: u8| {
            let score = Score::new(f64::from(number * 7 % 30)).unwrap();
            (Bytes::from(vec![number; NAME_BYTES]), score)
        };
        let mut pieces = (START..END).step_by(3).map(|start| Content::Collection {
            collection: StoredCollection::new(Collection::sorted_set((start..start + 3).map(member)), None),
            hidden: 0,
            revision: None,
            piece: Some(Piece { offset: start.into(), is_last: start + 3 == END }),
        });
        let mut window = MemberWindow::open(&pieces.next().unwrap()).unwrap();
        assert!(pieces.all(|piece| window.take(&piece)));
        window
    }

    /// Writes the window by the rules of `extend_collection`. `limit` gives the most members of a piece, for
    /// the current length of the set.
    async fn import(stored: &RefCell<BTreeSet<u8>>, limit: fn(usize) -> usize) -> Result<(), JobError> {
        let extend = |content| {
            let Content::Collection { collection, piece: Some(piece), .. } = content else {
                panic!("no piece")
            };
            let members: BTreeSet<u8> = collection.elements().names().map(|name| name[0]).collect();
            let mut stored = stored.borrow_mut();
            if stored.len() as u64 != piece.offset {
                let conflict = Failure::new(FailureKind::Conflict, "another length");
                return if members.is_subset(&stored) { Ok(()) } else { Err(conflict.into()) };
            }
            if members.len() > limit(stored.len()) {
                return Err(JobError { failure: Failure::usage("too large"), exceeds_limit: true });
            }
            stored.extend(members);
            Ok(())
        };
        store(&window(), |content| std::future::ready(extend(content))).await
    }

    #[tokio::test]
    async fn window_is_completed_whichever_piece_is_refused() {
        let limits: [fn(usize) -> usize; 3] = [|_| 10, |_| 3, |length| if length < 15 { 10 } else { 3 }];
        for limit in limits {
            let stored = RefCell::new((0..START).collect());
            import(&stored, limit).await.unwrap();
            assert!(stored.take().into_iter().eq(0..END));
        }
    }

    #[tokio::test]
    async fn import_resumes_within_a_halved_piece() {
        let stored = RefCell::new((0..START).collect());
        let ends_after_a_half = |length| match length {
            ..15 => 10,
            15..20 => 5,
            _ => 0,
        };
        assert!(import(&stored, ends_after_a_half).await.unwrap_err().exceeds_limit);
        assert_eq!(stored.borrow().len(), 20);
        import(&stored, |_| 10).await.unwrap();
        assert!(stored.take().into_iter().eq(0..END));
    }
}
