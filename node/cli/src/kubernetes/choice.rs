//! The next step of a rollout, as a pure function of the StatefulSets and their pods.
//!
//! Invariant: a ready pod is stopped only while every pod of every data centre is ready. No pod that is
//! running is stopped while an up-to-date one is not ready, so a wrong setting takes down one node at most.

use super::objects::{Pod, StatefulSet};

/// What to do next.
#[derive(Debug, PartialEq)]
pub(super) enum RolloutChoice<'a> {
    /// Nothing, for this reason.
    Wait(String),
    /// Replace a ready pod, within the disruption budget.
    Evict(&'a Pod),
    /// Replace a pod that is not ready. The new template may repair it.
    Delete(&'a Pod),
}

/// Chooses the next step. The StatefulSets are updated in the order of `sets`.
pub(super) fn choose<'a>(revision: &str, sets: &[StatefulSet], pods: &'a [Pod]) -> RolloutChoice<'a> {
    // Helm applies its objects one by one, and the rollout of an earlier revision may still be running.
    if let Some(set) = sets.iter().find(|set| !set.is_at(revision)) {
        return RolloutChoice::Wait(format!("{} is not at revision {revision}", set.metadata.name));
    }
    let mut outdated = Vec::new();
    let mut obstacle = None;
    for set in sets {
        for name in set.pod_names() {
            match pods.iter().find(|pod| pod.metadata.name == name) {
                None => obstacle = Some(format!("{name} does not exist yet")),
                Some(pod) if pod.is_terminating() => obstacle = Some(format!("{name} is terminating")),
                Some(pod) if !pod.is_up_to_date(set) => outdated.push(pod),
                Some(pod) if !pod.is_ready() => obstacle = Some(format!("{name} is not ready")),
                Some(_) => {}
            }
        }
    }
    // An up-to-date pod may need such a node in order to become ready: to join with it, or for a quorum.
    if let Some(pod) = outdated.iter().find(|pod| pod.is_pending() || pod.is_crashing() && !pod.is_ready()) {
        return RolloutChoice::Delete(pod);
    }
    if let Some(reason) = obstacle {
        return RolloutChoice::Wait(reason);
    }
    if let Some(pod) = outdated.iter().find(|pod| !pod.is_ready()) {
        return RolloutChoice::Delete(pod);
    }
    if let Some(set) = sets.iter().find(|set| !set.is_available()) {
        return RolloutChoice::Wait(format!("a pod of {} has only just become ready", set.metadata.name));
    }
    match outdated.first() {
        Some(pod) => RolloutChoice::Evict(pod),
        None => RolloutChoice::Wait("the StatefulSets have not settled".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn set(name: &str) -> Value {
        json!({
            "metadata": { "name": name, "generation": 2, "annotations": { "anser/revision": "r2" } },
            "spec": { "replicas": 2, "selector": { "matchLabels": { "anser/dc": name, "app": "anser" } } },
            "status": { "observedGeneration": 2, "updateRevision": "new", "availableReplicas": 2 },
        })
    }

    /// A pod is written `old` or `new`, optionally with `-down`, `-crashing`, `-pending` or `-terminating`.
    fn pod(name: &str, word: &str) -> Pod {
        let phase = if word.ends_with("-pending") { "Pending" } else { "Running" };
        let is_crashing = word.ends_with("-crashing");
        let is_down = word.ends_with("-down") || is_crashing || phase == "Pending";
        let ready = if is_down { "False" } else { "True" };
        let state = if is_crashing { json!({ "waiting": {} }) } else { json!({ "running": {} }) };
        let deleted = word.ends_with("-terminating").then_some("2027-01-01T00:00:00Z");
        let labels = json!({ "controller-revision-hash": &word[..3] });
        let scheduled = json!({ "type": "PodScheduled", "status": "True" });
        let pod = json!({
            "metadata": { "name": name, "labels": labels, "deletionTimestamp": deleted },
            "status": {
                "phase": phase,
                "conditions": [scheduled, { "type": "Ready", "status": ready }],
                "containerStatuses": [{ "restartCount": 1, "state": state }],
            },
        });
        from_value(pod).unwrap()
    }

    /// `words` describes east-0, east-1, west-0, west-1 and the surplus pod west-2.
    fn decide(west: Value, words: &str) -> String {
        let sets: Vec<StatefulSet> = from_value(json!([set("east"), west])).unwrap();
        let named = ["east-0", "east-1", "west-0", "west-1", "west-2"].into_iter().zip(words.split(' '));
        let existing = named.filter(|(_, word)| *word != "none");
        let pods: Vec<Pod> = existing.map(|(name, word)| pod(name, word)).collect();
        match choose("r2", &sets, &pods) {
            RolloutChoice::Wait(reason) => reason,
            RolloutChoice::Evict(pod) => format!("evict {}", pod.metadata.name),
            RolloutChoice::Delete(pod) => format!("delete {}", pod.metadata.name),
        }
    }

    #[test]
    fn one_pod_of_one_data_centre_is_replaced_at_a_time() {
        for (pods, expected) in [
            ("old old old old", "evict east-1"),
            ("old old-terminating old old", "east-1 is terminating"),
            ("old none old old", "east-1 does not exist yet"),
            ("old new-down old old", "east-1 is not ready"),
            ("old new old old", "evict east-0"),
            ("new-down new old old", "east-0 is not ready"),
            ("new new old old", "evict west-1"),
            ("new new new new", "the StatefulSets have not settled"),
            // Another data centre has lost a pod.
            ("old old none old", "west-0 does not exist yet"),
            ("old old new-down old", "west-0 is not ready"),
            // A decommissioned node is no obstacle.
            ("old old old old old-down", "evict east-1"),
        ] {
            assert_eq!(decide(set("west"), pods), expected, "{pods}");
        }
    }

    #[test]
    fn pods_that_are_down_are_repaired_first_and_one_at_a_time() {
        for (pods, expected) in [
            // A rollback while the rollout had reached the second data centre.
            ("old old new old-down", "delete west-1"),
            ("old-down old-down old-down old-down", "delete east-1"),
            ("old-down old-terminating old-down old", "east-1 is terminating"),
            // The new template may be the broken one.
            ("old new-down old-down old", "east-1 is not ready"),
            ("old new-pending old old", "east-1 is not ready"),
            // The rollback of a wrong setting, which has left east-0 without a quorum.
            ("new-down old-crashing new new", "delete east-1"),
            ("old-down new-crashing old old", "east-1 is not ready"),
            // A new data centre whose first template could not be scheduled.
            ("new new old-pending new-down", "delete west-0"),
        ] {
            assert_eq!(decide(set("west"), pods), expected, "{pods}");
        }
    }

    #[test]
    fn no_pod_is_stopped_until_every_stateful_set_is_current_and_available() {
        for (field, value, expected) in [
            ("/metadata/annotations/anser~1revision", json!("r3"), "west is not at revision r2"),
            ("/metadata/annotations", json!({}), "west is not at revision r2"),
            ("/metadata/generation", json!(3), "west is not at revision r2"),
            ("/status/availableReplicas", json!(1), "a pod of west has only just become ready"),
        ] {
            let mut west = set("west");
            *west.pointer_mut(field).unwrap() = value;
            assert_eq!(decide(west, "old old old old"), expected, "{field}");
        }
    }

    #[test]
    fn stateful_set_is_complete_with_exactly_its_updated_and_available_pods() {
        for (counts, expected) in
            [([2, 2, 2], true), ([3, 2, 2], false), ([2, 1, 2], false), ([2, 2, 1], false)]
        {
            let mut east = set("east");
            east["status"] = json!({ "replicas": counts[0], "updatedReplicas": counts[1], "availableReplicas": counts[2] });
            let east: StatefulSet = from_value(east).unwrap();
            assert_eq!(east.is_complete(), expected, "{counts:?}");
            assert_eq!(east.selector(), "anser/dc%3Deast,app%3Danser");
        }
    }
}
