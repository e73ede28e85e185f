//! Runs the conformance suites of `anser-storage` against the real disk and sled.

use super::*;
use crate::inspect::{InspectEvent, InspectOptions, inspect};
use crate::sled_trees::{SledConfig, SledTrees};
use anser_storage::EngineLimits;
use anser_storage::conformance::disk::DiskUnderTest;
use anser_storage::conformance::shard::{RecoveryRefused, TestShard};
use anser_storage::conformance::{disk, model, trees};
use proptest::prelude::*;

const GENERATION: u32 = 1;
/// The timeout for an inspected store.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Adapts an open directory to the conformance suite.
pub struct OnDisk {
    pub node: Node,
    pub dir: PathBuf,
    /// The commit logs of the following starts, in rotation.
    pub logs: Vec<CommitLog>,
}

impl OnDisk {
    pub fn open(dir: PathBuf, mut logs: Vec<CommitLog>) -> OnDisk {
        let node = open_with(&dir, &config_for(logs[0])).unwrap();
        logs.rotate_left(1);
        OnDisk { node, dir, logs }
    }

    /// The path of the copy that is opened after a simulated crash.
    pub fn next_dir(&self) -> PathBuf {
        let mut next = self.dir.clone().into_os_string();
        next.push("-");
        next.into()
    }
}

impl DiskUnderTest for OnDisk {
    fn ask(&mut self, client: DiskClient, request: DiskRequest) {
        self.node.handle.submit(client, GENERATION, vec![request]);
    }

    fn answer(&mut self, client: DiskClient) -> Feedback {
        self.node.answers.wait(client, |feedback| Some(feedback.clone()))
    }

    fn reopened(self) -> OnDisk {
        self.node.close();
        OnDisk::open(self.dir, self.logs)
    }

    fn killed(self) -> OnDisk {
        let left = self.next_dir();
        self.node.copy(&self.dir, &left);
        self.node.close();
        OnDisk::open(left, self.logs)
    }
}

/// Opens a storage engine on shard 0 of a directory.
pub fn open_shard(
    dir: &Path,
    config: &DiskConfig,
    limits: EngineLimits,
) -> Result<TestShard<OnDisk>, RecoveryRefused> {
    let node = open_with(dir, config).map_err(|_| RecoveryRefused)?;
    TestShard::over(OnDisk { node, dir: dir.to_path_buf(), logs: vec![config.commit_log] }, limits)
}

#[test]
fn directory_passes_the_disk_conformance_suite() {
    let temporary = tempfile::tempdir().unwrap();
    let mut directories = 0;
    for commit_log in COMMIT_LOGS {
        disk::check(|| {
            directories += 1;
            OnDisk::open(temporary.path().join(format!("{directories}")), vec![commit_log])
        });
    }
}

/// The corruption that an inspection reports.
pub fn reported_damage(dir: &Path) -> Vec<String> {
    use anser_storage::store::check::Finding;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let mut damages = Vec::new();
    let options = InspectOptions { scratch: None, timeout: Some(TIMEOUT) };
    let inspected = runtime.block_on(inspect(dir, &options, |event| match event {
        InspectEvent::Corruption(damage) => damages.push(format!("{}: {}", damage.place, damage.description)),
        InspectEvent::Store(Finding::Corruption { place, description }) => {
            damages.push(format!("{place}: {description}"))
        }
        InspectEvent::Store(_) | InspectEvent::DirectoryInfo(_) | InspectEvent::OnDisk(_) => {}
    }));
    damages.extend(inspected.err().map(|error| error.to_string()));
    damages
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, max_shrink_iters: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn directory_behaves_like_a_map(
        steps in prop::collection::vec(any::<[u32; 3]>(), 1..120),
        logs in prop::collection::vec(prop::sample::select(&COMMIT_LOGS), 1..4),
        version in prop::sample::select(&[Version::FIVE, Version::NEWEST]),
    ) {
        let temporary = tempfile::tempdir().unwrap();
        let mut opened = OnDisk::open(temporary.path().join("data"), logs);
        disk::upgrade_format(&mut opened, version);
        let OnDisk { node, dir, .. } = model::check(opened, steps);
        node.close();
        prop_assert_eq!(reported_damage(&dir), Vec::<String>::new());
    }
}

/// Uses a new directory for every opening except a clean reopen.
struct Sled {
    root: tempfile::TempDir,
    directories: usize,
}

impl Sled {
    fn directory(&self) -> PathBuf {
        self.root.path().join(self.directories.to_string())
    }

    fn open(&self) -> SledTrees {
        SledTrees::open(SledConfig::log(&self.directory()), Default::default()).unwrap()
    }
}

impl trees::TreeStoreFixture for Sled {
    type Trees = SledTrees;

    fn fresh(&mut self) -> SledTrees {
        self.directories += 1;
        self.open()
    }

    fn reopened(&mut self, trees: SledTrees) -> SledTrees {
        drop(trees);
        self.open()
    }

    fn killed(&mut self, trees: SledTrees) -> SledTrees {
        let before = self.directory();
        self.directories += 1;
        copy(&before, &self.directory());
        drop(trees);
        self.open()
    }
}

#[test]
fn sled_passes_the_tree_conformance_suite() {
    trees::check(&mut Sled { root: tempfile::tempdir().unwrap(), directories: 0 });
}
