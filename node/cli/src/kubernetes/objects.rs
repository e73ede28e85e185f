//! The fields of Kubernetes objects on which a rollout depends. The API server omits those that are zero.

use serde::Deserialize;
use std::collections::BTreeMap;

/// The annotation with which the chart marks the StatefulSets of one release revision.
const REVISION_ANNOTATION: &str = "anser/revision";
/// The label that names the pod template from which a StatefulSet created a pod.
const TEMPLATE_LABEL: &str = "controller-revision-hash";

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    generation: u64,
    deletion_timestamp: Option<String>,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct StatefulSet {
    pub metadata: Metadata,
    spec: SetSpec,
    #[serde(default)]
    status: SetStatus,
}

#[derive(Debug, Deserialize)]
struct SetSpec {
    replicas: u32,
    selector: Selector,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Selector {
    match_labels: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SetStatus {
    observed_generation: u64,
    update_revision: String,
    replicas: u32,
    updated_replicas: u32,
    available_replicas: u32,
}

impl StatefulSet {
    /// Whether it belongs to this release revision, and its status describes its current specification.
    pub fn is_at(&self, revision: &str) -> bool {
        self.metadata.annotations.get(REVISION_ANNOTATION).is_some_and(|own| own == revision)
            && self.status.observed_generation == self.metadata.generation
    }

    /// Whether its pods have been ready for `minReadySeconds`.
    pub fn is_available(&self) -> bool {
        self.status.available_replicas >= self.spec.replicas
    }

    /// Whether it has exactly the intended pods, all up to date and available.
    pub fn is_complete(&self) -> bool {
        self.is_available()
            && self.status.replicas == self.spec.replicas
            && self.status.updated_replicas == self.spec.replicas
    }

    /// The names of its intended pods, in the order of a rolling update.
    pub fn pod_names(&self) -> impl Iterator<Item = String> {
        (0..self.spec.replicas).rev().map(|ordinal| format!("{}-{ordinal}", self.metadata.name))
    }

    /// The label selector of its pods, for a query string.
    pub fn selector(&self) -> String {
        let labels = self.spec.selector.match_labels.iter();
        labels.map(|(key, value)| format!("{key}%3D{value}")).collect::<Vec<_>>().join(",")
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct PodList {
    pub items: Vec<Pod>,
}

#[derive(Debug, Deserialize, PartialEq)]
pub(super) struct Pod {
    pub metadata: Metadata,
    #[serde(default)]
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    phase: String,
    conditions: Vec<Condition>,
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatus {
    restart_count: u32,
    /// Its one key is `waiting`, `running` or `terminated`.
    state: BTreeMap<String, serde_json::Value>,
}

#[derive(Debug, Deserialize, PartialEq)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl Pod {
    pub fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether its container has never started, for example for lack of a machine or an image.
    pub fn is_pending(&self) -> bool {
        self.status.phase == "Pending"
    }

    /// Whether its container has exited again after a restart, and awaits the next one.
    pub fn is_crashing(&self) -> bool {
        let mut containers = self.status.container_statuses.iter();
        containers.any(|container| container.restart_count > 0 && !container.state.contains_key("running"))
    }

    pub fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True")
    }

    /// Whether it was created from the current pod template of its StatefulSet.
    pub fn is_up_to_date(&self, set: &StatefulSet) -> bool {
        self.metadata.labels.get(TEMPLATE_LABEL) == Some(&set.status.update_revision)
    }
}
