//! The warnings and the progress of a [`PlanRun`](super::PlanRun), as values.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use klamm_plan::advice::ReassignmentTraces;
use klamm_plan::{Balance, Cluster, LoadUnit, Unverified, View};

use super::StoreError;
use crate::BrokerId;
use crate::leadership::{Admission, Event, TrafficSample};

/// Something that the operator of a [`PlanRun`](super::PlanRun) should know. No notice needs a
/// reaction, and none fails the run.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Notice<'a> {
    /// The progress of the changes.
    Progress(Event),
    /// An activity that may take long has begun. The next notice is [`Self::Ended`].
    Began(Activity),
    /// That activity has ended.
    Ended,
    /// The run has read the cluster. The view has the faulty brokers, and the missing evidence.
    Observed(&'a View),
    /// The run has closed saved drains that someone else has restored, without this evidence.
    ClosedStale(&'a [Unverified]),
    /// This [excluded](super::TopicFilter::excluded) name or pattern matches no topic.
    UnmatchedExclusion(&'a str),
    /// No file on this host records why these brokers went last. Their restore gives them a share of
    /// each topic, instead of their original partitions.
    Inferred(&'a BTreeSet<BrokerId>),

    /// The plan has been saved in this default file.
    SavedDefault(&'a Path),
    /// A dry run has saved its plan in this file, which can now be applied.
    SavedDraft(&'a Path),
    /// A dry run has not saved its plan, because this file holds a plan that has been started.
    DraftNotSaved(&'a Path),
    /// The default file cannot be used, which does not stop a dry run or an urgent drain.
    DefaultFileFailed(&'a StoreError),
    /// An urgent drain has saved its plan in this temporary file, which its restore needs.
    SavedTemporarily(&'a Path),
    /// An urgent drain continues without any file.
    UrgentDrainNotSaved(&'a StoreError),
    /// An [inferred](Self::Inferred) restore continues without a file. If it is interrupted, only a
    /// balance can finish it.
    InferredRestoreNotSaved(&'a StoreError),
    /// A drain with a deadline continues without a file. Any preferred election undoes it.
    HandoverNotSaved(&'a StoreError),

    /// This file holds an earlier balance. The new one adds to it, so one restore undoes both.
    JoinsBalance(&'a Path),
    /// A reassignment may be unfinished, so a balance may elect a broker that is being retired.
    UnfinishedReassignment(&'a ReassignmentTraces),
    /// Some partitions have surplus replicas, and the throttles that would show an unfinished
    /// reassignment could not be read.
    UnknownReassignment,
    /// A balance has sampled the traffic. It fails next if the sample lacks a partition that may
    /// move.
    Sampled(&'a TrafficSample),
    /// A weighted balance has measured its partitions.
    Weighed {
        /// The measured partitions.
        cluster: &'a Cluster,
        /// Their rates. Without a sample, the partitions' weights are their sizes.
        sample: Option<&'a TrafficSample>,
    },
    /// A balance avoids the [unfit](Admission::unfit) replicas of this broker.
    Avoided(&'a Admission),
    /// A new balance has been planned.
    Balanced(&'a Balance),
    /// The run continues the interrupted balance in its file, whose result is still even.
    ContinuesBalance,
    /// A balance gives no leadership to brokers that appear drained.
    KeptDrains {
        /// The brokers, which have less than their share.
        brokers: &'a BTreeSet<BrokerId>,
        /// The cluster that shows this.
        cluster: &'a Cluster,
    },
    /// A balance gives leadership to a broker that appears drained.
    Refill {
        /// The broker.
        broker: BrokerId,
        /// The number of partitions that it takes over.
        partitions: usize,
    },
}

/// A part of the planning that may take long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Activity {
    /// The run reads the cluster, or compares logs.
    /// [`report_download`](crate::leadership::report_download) reports the progress of both.
    Reading,
    /// A balance samples the traffic.
    Sampling {
        /// What the sample counts.
        unit: LoadUnit,
        /// About how long it takes.
        duration: Duration,
    },
}

impl Activity {
    /// Runs `work` between the notices of this activity.
    pub(super) async fn run<T>(
        self,
        notify: &mut impl FnMut(Notice<'_>),
        work: impl Future<Output = T>,
    ) -> T {
        notify(Notice::Began(self));
        let result = work.await;
        notify(Notice::Ended);
        result
    }
}
