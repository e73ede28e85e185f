//! What a node tells of the folder that it opens.

use anser_model::NodeId;

/// Where new segments of the commit log are written. Existing segments are read from either place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CommitLog {
    /// A tree per segment, in the sled database `store/log`.
    #[default]
    Sled,
    /// A file per segment, in `store/segments`.
    Files,
}

/// How a data folder is opened.
#[derive(Clone, Debug)]
pub struct DiskConfig {
    /// Whose folder it must be, or becomes.
    pub node: NodeId,
    /// Shards of a folder that is made now. One that exists keeps what it was made with.
    pub shards: u32,
    /// What sled may cache, in bytes; it holds some more. Hot blocks are cached elsewhere.
    pub cache_bytes: u64,
    /// Where the commit log is written.
    pub commit_log: CommitLog,
    /// Bytes of the log from which its oldest segment is written anew at its end.
    pub log_bytes_max: u64,
    /// With less than so many bytes free, a merge under way is given up: what it wrote is room again.
    pub merge_free_bytes_min: u64,
}

impl DiskConfig {
    /// A node's folder with the default sizes.
    pub fn new(node: NodeId, shards: u32) -> DiskConfig {
        DiskConfig {
            node,
            shards,
            cache_bytes: 16 << 20,
            commit_log: CommitLog::default(),
            log_bytes_max: 512 << 20,
            merge_free_bytes_min: 64 << 20,
        }
    }
}
