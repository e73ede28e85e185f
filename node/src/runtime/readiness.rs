//! Why a node is not ready, in words that say what to do.

use super::awaited::Awaited;
use super::known::Known;
use std::path::PathBuf;

/// Whether every copy answers for its partition. While one does not, another node that stops may take the last that do.
pub(super) fn copies_are_whole(known: &Known, set_aside: &[PathBuf]) -> Result<(), String> {
    let (serving, joining, alone) = known.copies();
    let all = serving + joining;
    if joining > alone {
        let progress =
            format!("{} of its {all} copies are being refilled from other replicas", joining - alone);
        return Err(match Awaited::of(known) {
            _ if known.lacks_room => progress + &no_room(set_aside),
            Some(awaited) => format!("{progress}, and some can't be: {}", awaited.words()),
            None => progress,
        });
    }
    if alone > 0 {
        return Err(format!(
            "{alone} partitions have no other replica to be refilled from; put back the data folder that held them"
        ));
    }
    let (partitions, keyspaces) = known.gone();
    if partitions > 0 {
        return Err(format!(
            "it lost {partitions} partitions of {keyspaces} keyspaces with one replica, which nobody else has; `anser cluster accept-loss` \
             goes on without them"
        ));
    }
    Ok(())
}

/// Why copies are not refilled though others have theirs.
fn no_room(set_aside: &[PathBuf]) -> String {
    let directories: Vec<String> = set_aside.iter().map(|aside| aside.display().to_string()).collect();
    let delete = if directories.is_empty() {
        String::new()
    } else {
        format!("; delete what was set aside, unless you need it: {}", directories.join(", "))
    };
    format!("; its disk has no room for them{delete}")
}

/// Why a node whose data folder knows of no cluster does not serve.
pub(super) fn unknown_cluster(set_aside: &[PathBuf], founded: Option<&str>) -> String {
    let waits = "it waits to hear of its cluster from its seeds ([cluster] seeds)";
    let directories: Vec<String> = set_aside.iter().map(|aside| aside.display().to_string()).collect();
    if let Some(peer) = founded {
        // Members hear of their cluster at once.
        format!(
            "it is no member of the cluster that {peer} is in: members are known by their keys; if it was one, start it with \
             the key that it had"
        )
    } else if directories.is_empty() {
        format!(
            "it is in no cluster yet: found one by `anser init`, or bring this node into one by `anser join`; if it was in one, its data folder is empty, and {waits}"
        )
    } else {
        format!(
            "its data folder is a new one, since what was there could not be trusted and is {} now; {waits}",
            directories.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::CopiesSummary;
    use anser_model::merkle::TreeId;
    use anser_model::{KeyspaceId, NodeId, PartitionId};
    use std::time::Instant;

    #[test]
    fn a_node_with_a_directory_set_aside_is_not_told_to_be_founded() {
        assert!(
            unknown_cluster(&[], None)
                .starts_with("it is in no cluster yet: found one by `anser init`, or bring this node")
        );
        let reason = unknown_cluster(&["/d/data.aside-1".into(), "/d/data.aside-2".into()], None);
        assert!(reason.contains("is /d/data.aside-1, /d/data.aside-2 now"), "{reason}");
        assert!(!reason.contains("init"), "{reason}");
        assert!(unknown_cluster(&[], Some("n2")).contains("the cluster that n2 is in"));
    }

    #[test]
    fn a_node_is_ready_once_every_copy_answers() {
        let ready = |known: &Known| copies_are_whole(known, &[]);
        let of = |joining: &[u16], alone, waiting| {
            let joining = joining.iter().map(|partition| PartitionId(*partition)).collect();
            let awaited = (waiting > 0).then_some((NodeId([7; 16]), waiting)).into_iter().collect();
            let copies =
                CopiesSummary { serving: 9, joining, alone, waiting, awaited, ..CopiesSummary::default() };
            let waiting_since = (waiting > 0).then(Instant::now);
            Known { copies: [(0, copies.into())].into(), waiting_since, ..Known::default() }
        };
        assert_eq!(ready(&of(&[], 0, 0)), Ok(()));
        let rebuilt = "1 of its 10 copies are being refilled from other replicas";
        assert_eq!(ready(&of(&[3], 0, 0)), Err(rebuilt.to_owned()));
        let waits = ready(&of(&[3], 0, 1)).unwrap_err();
        assert!(waits.contains("can't be") && waits.contains("07070707 (it seems down)"), "{waits}");
        assert!(
            ready(&Known { lacks_room: true, ..of(&[3], 0, 1) }).unwrap_err().ends_with("no room for them")
        );
        assert!(ready(&of(&[3], 1, 0)).unwrap_err().contains("put back the data folder"));
        let tree = |partition| TreeId { partition: PartitionId(partition), keyspace: KeyspaceId(2) };
        let copies =
            CopiesSummary { serving: 9, gone: [tree(3), tree(4)].into(), ..CopiesSummary::default() };
        let lost = ready(&Known { copies: [(0, copies.into())].into(), ..Known::default() }).unwrap_err();
        assert!(
            lost.starts_with("it lost 2 partitions of 1 keyspaces") && lost.contains("accept-loss"),
            "{lost}"
        );
    }

    #[test]
    fn a_disk_that_is_full_of_what_was_set_aside_is_told_so() {
        assert_eq!(no_room(&[]), "; its disk has no room for them");
        assert!(no_room(&["/d/data.aside-1".into()]).ends_with("unless you need it: /d/data.aside-1"));
    }
}
