//! Recovers and replays the metadata log as a starting controller does, without changing it.

use std::path::Path;
use std::sync::Arc;

use klamm_log::{Dir, LogOptions, MetaProperties};
use klamm_metadata::{ApplyError, Image};
use klamm_protocol::{Offset, Uuid};
use klamm_raft::VoterSet;
use rustix::fs::{Access, access};

use super::overlay::Overlay;
use super::report::{CheckFinding, CheckKind, CheckReport};
use crate::format::METADATA_DIR;
use crate::node::StartError;
use crate::node::dirs::{open_dir, read_meta};
use crate::node::setup::{raft_settings, static_voters};
use crate::quorum::{Opened, ReplayError, Store, StoreError, voters};
use crate::settings::{ControllerSettings, Review};

/// The keys that determine the metadata log directory and its owner.
const KEYS: [&str; 5] = [
    "node.id",
    "broker.id",
    "log.dirs",
    "log.dir",
    "metadata.log.dir",
];
const MAX_ATTEMPTS: usize = 10;
const DEPENDENT: &str = "feature levels, stored configs, voters and brokers";

/// The replayed state of a metadata log.
pub(super) struct Metadata {
    pub(super) cluster_id: String,
    pub(super) image: Image,
    pub(super) voters: VoterSet,
    end: Offset,
}

/// The result of one attempt.
#[derive(Default)]
struct Recovery {
    problems: Vec<CheckFinding>,
    repairs: Vec<String>,
    metadata: Option<Metadata>,
}

pub(super) fn check(review: &Review, report: &mut CheckReport) -> Option<Metadata> {
    let settings = &review.settings;
    if !review.is_valid(&KEYS) || !settings.node.is_controller() {
        let subject = format!("the metadata log, {DEPENDENT}");
        report.unverified(subject, "the node's id, role or directory is invalid");
        return None;
    }
    let recovery = recover_consistently(settings);
    report.problems.extend(recovery.problems);
    for repair in recovery.repairs {
        report.change(CheckKind::Storage, repair);
    }
    let Some(metadata) = recovery.metadata else {
        report.unverified(DEPENDENT, "the metadata log was not replayed");
        return None;
    };
    check_write_access(&settings.node.metadata_log_dir, report);
    report.end_offset = Some(metadata.end);
    report.metadata_version = metadata.image.features().metadata_version();
    if report.metadata_version.is_none() {
        report.unverified(DEPENDENT, "the metadata log has no records yet");
    }
    Some(metadata)
}

/// A capture is not atomic, and a running follower can truncate its log. Problems therefore count
/// only if the next capture has the same ones.
fn recover_consistently(settings: &ControllerSettings) -> Recovery {
    let mut previous = Vec::new();
    let mut attempts = 0;
    loop {
        let mut recovery = Recovery::default();
        if let Err(error) = recovery.run(settings) {
            recovery.fail(error);
        }
        attempts += 1;
        if recovery.problems.is_empty() || recovery.problems == previous || attempts == MAX_ATTEMPTS
        {
            return recovery;
        }
        previous = recovery.problems;
    }
}

impl Recovery {
    /// Follows `ControllerNode::start_in`, and continues after the errors that allow it.
    fn run(&mut self, settings: &ControllerSettings) -> Result<(), StartError> {
        let node = &settings.node;
        let root = &node.metadata_log_dir;
        open_dir(root)?;
        let dir = capture(root, |name| name == MetaProperties::FILE_NAME)?;
        let meta = read_meta(&*dir, node.id, None)?;
        Store::check_present(root)?;

        let dir = capture(&root.join(METADATA_DIR), |_| true)?;
        let open = |refuse_emptied| {
            let options = LogOptions {
                refuse_emptied,
                ..settings.metadata_log.options
            };
            Store::open(Arc::clone(&dir), options)
        };
        let segments = segment_names(&*dir);
        let Opened {
            store,
            mut start,
            cut,
        } = open(true)?;
        self.repairs.extend(cut.map(|cut| {
            format!(
                "{} ends with an incomplete batch at byte {}, which klamm would truncate; this \
                 is normal while a controller writes to it",
                cut.file.display(),
                cut.position,
            )
        }));
        let remaining = segment_names(&*dir);
        for name in segments.iter().filter(|name| !remaining.contains(name)) {
            let path = dir.file(name);
            let path = path.display();
            self.repairs.push(format!(
                "klamm would delete {path}, which a snapshot covers, during recovery; check the \
                 disk"
            ));
        }

        // A real start-up generates a missing directory id.
        let directory = meta.directory_id.unwrap_or(Uuid::ZERO);
        let raft = raft_settings(node, &meta.cluster_id, directory);
        start.static_voters = static_voters(node, &raft.listener);
        if let Err(error) = store.start_voter(&raft, &start) {
            self.fail(error.into());
        }

        let end = start.log.end();
        let loaded = match store.load(end) {
            Err(
                error @ StoreError::Replay {
                    source:
                        ReplayError::Apply {
                            source: ApplyError::UnsupportedFeature { .. },
                            ..
                        },
                    ..
                },
            ) => {
                self.fail(error.into());
                // A broker's store accepts all levels.
                open(false)?.store.load(end)?
            }
            loaded => loaded?,
        };
        self.metadata = Some(Metadata {
            cluster_id: meta.cluster_id.clone(),
            image: loaded.loader.into_image(),
            voters: voters(&start).clone(),
            end,
        });
        Ok(())
    }

    fn fail(&mut self, error: StartError) {
        use ApplyError::{UnknownMetadataVersion, UnsupportedFeature};
        self.problems.push(match error {
            StartError::Store(StoreError::Replay {
                source:
                    ReplayError::Apply {
                        source: error @ (UnsupportedFeature { .. } | UnknownMetadataVersion(_)),
                        ..
                    },
                ..
            }) => CheckFinding::new(CheckKind::Feature, error),
            // Formatting is the wrong advice for a node that is being migrated.
            StartError::NotFormatted(path) => {
                let path = path.display();
                let detail = format!(
                    "{path} is missing or not formatted; check metadata.log.dir and log.dirs, \
                     and run the check on the controller's host"
                );
                CheckFinding::new(CheckKind::Storage, detail)
            }
            error => CheckFinding::new(CheckKind::Storage, error),
        });
    }
}

fn capture(path: &Path, keep: impl Fn(&str) -> bool) -> Result<Arc<dyn Dir>, StartError> {
    match Overlay::capture(path, keep) {
        Ok(overlay) => Ok(overlay),
        Err(source) => {
            let path = path.to_owned();
            Err(StoreError::Io { path, source }.into())
        }
    }
}

fn segment_names(dir: &dyn Dir) -> Vec<String> {
    let mut names = dir.names().expect("an overlay is listed from memory");
    names.retain(|name| name.ends_with(".log"));
    names
}

/// The check may run as another user than the controller, so this is not a problem.
fn check_write_access(root: &Path, report: &mut CheckReport) {
    let paths = [root.to_owned(), root.join(METADATA_DIR)];
    let is_denied = |path: &&_| Path::exists(path) && access(*path, Access::WRITE_OK).is_err();
    if let Some(path) = paths.iter().map(|path| path.as_path()).find(is_denied) {
        report.unverified(
            format!("that the controller can write to {}", path.display()),
            "this user cannot; run the check as the controller's user",
        );
    }
}
