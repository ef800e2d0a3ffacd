//! The terms on which a command gives brokers leadership.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_plan::policy::Rules;
use klamm_plan::{View, matches_glob};
use tokio::time::Instant;

use super::{Admission, Incoming};
use crate::leadership::read::retention::TopicConfigs;
use crate::leadership::{DrainFiles, topic_partition};
use crate::{Admin, BrokerId, TopicPartition};

/// Everything in which the admissions of two commands differ.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    /// `None` if the run compares no broker, for example because its caller has just done so. An
    /// executor takes this from its purpose.
    pub(crate) policy: Option<Policy>,
    /// The replicas whose screening as new leaders still holds.
    pub(crate) screened: Replicas,
    /// The brokers that need no trial. A run adds the proven and the admitted ones.
    pub(crate) admitted: BTreeSet<BrokerId>,
    /// The brokers that have failed a trial or a check. Only a passed trial admits them. A roll
    /// does not set this, and so restores such a broker after a trial without a result too.
    pub(crate) failed: BTreeSet<BrokerId>,
    /// The brokers whose present leaderships do not spare them a trial.
    pub(crate) unproven: BTreeSet<BrokerId>,
    /// The brokers that may lead without a trial or a wait, because the operator has forced them.
    pub(crate) forced: BTreeSet<BrokerId>,
    /// The partitions that the command has already seen grow.
    pub(crate) written: BTreeSet<TopicPartition>,
    /// The brokers that may lead although this client cannot connect to them.
    pub(crate) firewalled: BTreeSet<BrokerId>,
}

/// What a command does about a new leader that differs from the present one.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub(crate) rules: Rules,
    /// When topic configs are read in ZooKeeper mode.
    pub(crate) zookeeper_topic_configs: TopicConfigs,
    /// The files in which earlier commands have recorded their refusals.
    pub(crate) files: DrainFiles,
    /// The patterns of the topics whose replica orders a demotion must not change.
    pub(crate) excluded_topics: Vec<String>,
    /// When an unfinished comparison of logs is abandoned, and counts as a failed read.
    pub(crate) until: Option<Instant>,
}

pub(crate) type Replicas = BTreeSet<(BrokerId, TopicPartition)>;

/// Returns the `incoming` replicas, except those for which one of `admissions` has a gap.
pub(crate) fn passed_replicas(incoming: &Incoming, admissions: &[Admission]) -> Replicas {
    let mut replicas: Replicas = incoming
        .iter()
        .flat_map(|(&broker, names)| names.iter().map(move |name| (broker, name.clone())))
        .collect();

    for gap in admissions.iter().flat_map(|admission| &admission.gaps) {
        replicas.remove(&(gap.broker, topic_partition(&gap.partition)));
    }
    replicas
}

impl Policy {
    pub(crate) fn new(rules: Rules, zookeeper_topic_configs: TopicConfigs) -> Self {
        Self {
            rules,
            zookeeper_topic_configs,
            files: DrainFiles::default(),
            excluded_topics: Vec::new(),
            until: None,
        }
    }

    pub(crate) fn with_files(self, files: &DrainFiles) -> Self {
        Self {
            files: files.clone(),
            ..self
        }
    }

    pub(crate) fn excluding(self, topics: &[String]) -> Self {
        Self {
            excluded_topics: topics.to_vec(),
            ..self
        }
    }

    pub(crate) fn excludes(&self, topic: &str) -> bool {
        self.excluded_topics
            .iter()
            .any(|pattern| matches_glob(pattern, topic))
    }

    /// Abandons the comparisons of logs after `limit`, at the latest.
    pub(crate) fn limit_to(&mut self, limit: Duration) {
        let until = Instant::now() + limit;
        self.until = Some(self.until.map_or(until, |earlier| earlier.min(until)));
    }

    pub(crate) fn topic_configs(&self, admin: &Admin, view: &View) -> TopicConfigs {
        if uses_zookeeper(admin, view) {
            self.zookeeper_topic_configs
        } else {
            TopicConfigs::Always
        }
    }
}

pub(super) fn uses_zookeeper(admin: &Admin, view: &View) -> bool {
    view.uses_zookeeper || admin.client.pool().has_zookeeper_broker()
}
