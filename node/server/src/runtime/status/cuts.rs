//! Describes the partial cuts between members, in the same words for `cluster status` and the console.

use super::risks::{Risk, Severity};
use anser_model::NodeId;
use anser_proto::quorum::cut::CutReport;
use serde::Serialize;
use std::collections::BTreeSet;

/// The line names at most this many cuts.
const CUTS_MAX: usize = 5;

/// The pairs of live members of which one cannot connect to the other, by name and in order.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PartialCuts(BTreeSet<[String; 2]>);

impl PartialCuts {
    /// Combines the members' reports. `live_name` has no name for a member that is dead or was removed.
    pub fn new<'a>(
        reports: impl IntoIterator<Item = (&'a NodeId, &'a CutReport)>,
        live_name: impl Fn(&NodeId) -> Option<String>,
    ) -> PartialCuts {
        let mut cuts = BTreeSet::new();
        for (reporter, report) in reports {
            for unreachable in &report.unreachable {
                if let Some(mut pair) =
                    live_name(reporter).zip(live_name(unreachable)).map(<[String; 2]>::from)
                {
                    pair.sort_unstable();
                    cuts.insert(pair);
                }
            }
        }
        PartialCuts(cuts)
    }

    /// The line for operators; `None` if there is no cut.
    pub fn risk(&self) -> Option<Risk> {
        let shown = self.0.iter().take(CUTS_MAX).map(|[first, second]| format!("{first} and {second}"));
        let mut pairs = shown.reduce(|pairs, pair| format!("{pairs}, {pair}"))?;
        if self.0.len() > CUTS_MAX {
            pairs += &format!(", and {} more pairs", self.0.len() - CUTS_MAX);
        }
        let message = format!(
            "partial cut: no connection between {pairs}, although they are alive; requests take detours or \
             fail, so check the routes and firewalls between them"
        );
        Some(Risk { kind: "partial_cut", severity: Severity::Warning, message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The member `n9` is dead.
    fn cuts(reports: &[(u8, &[u8])]) -> PartialCuts {
        let node = |id: &u8| NodeId([*id; 16]);
        let report = |ids: &[u8]| CutReport { unreachable: ids.iter().map(node).collect() };
        let reports: Vec<_> = reports.iter().map(|(id, ids)| (node(id), report(ids))).collect();
        let live_name = |node: &NodeId| (node.0[0] != 9).then(|| format!("n{}", node.0[0]));
        PartialCuts::new(reports.iter().map(|(node, report)| (node, report)), live_name)
    }

    #[test]
    fn cut_is_listed_once_and_only_between_live_members() {
        let cuts = cuts(&[(3, &[1, 9]), (1, &[2, 3]), (9, &[4])]);
        assert_eq!(serde_json::to_string(&cuts).unwrap(), r#"[["n1","n2"],["n1","n3"]]"#);
        assert!(cuts.risk().unwrap().message.contains("between n1 and n2, n1 and n3, although"));
    }

    #[test]
    fn line_is_bounded_and_absent_without_a_cut() {
        let message = cuts(&[(1, &[2, 3, 4, 5, 6, 7, 8])]).risk().unwrap().message;
        assert!(message.contains("n1 and n6, and 2 more pairs, although"), "{message}");
        assert!(cuts(&[]).risk().is_none());
    }
}
