//! Checks the postcondition of the paced commands: the partitions that they have elected work.

use std::time::Duration;

use super::{Check, Checker, Evidence, Finding};
use crate::cluster::{Cluster, Partition};

/// How long a follower must stand still before the toolkit may call that a fault.
pub(super) const STALL_WINDOW: Duration = Duration::from_secs(10);

impl Checker {
    /// A command has succeeded. Each written partition that it has elected, in this run or in an
    /// earlier one, must commit. A warning suffices for an earlier run's without `--strict`, and for
    /// a follower that is known to be faulty, because its drain must be able to finish.
    pub(crate) fn check_commits(&mut self, cluster: &mut Cluster) {
        let elected = std::mem::take(&mut self.elected);
        let partitions = elected.iter().filter_map(|(place, &at)| {
            let partition = cluster.partitions.get(place)?;
            (partition.leader_since == at).then_some(partition)
        });
        let mut findings = Vec::new();
        for partition in partitions {
            let must_fail =
                self.election_rules.is_strict || Some(partition.leader_since) > self.running_since;
            let warned = (!must_fail).then(|| partition.state.leader());
            let stall = stall(cluster, partition);
            findings.extend(stall.map(|it| it.witnessed_by(Evidence::Commits, warned)));
            if cluster.fails_to_load(partition) {
                let finding = Finding::new(format!("{partition} has a dead coordinator"));
                findings.push(finding.witnessed_by(Evidence::Coordinators, warned));
            }
        }
        self.judge(cluster, Check::Commit, findings);
    }

    pub(crate) fn forget_elections(&mut self) {
        self.elected.clear();
    }
}

fn stall(cluster: &Cluster, partition: &Partition) -> Option<Finding> {
    let links = cluster.blocking_links(partition);
    let (since, link) = links
        .filter_map(|link| Some((cluster.cut_since(link)?, link)))
        .min()?;
    // A link that was cut before the election has never worked for this partition.
    let age = match since <= partition.leader_since {
        true => Duration::MAX,
        false => cluster.now.saturating_sub(since + STALL_WINDOW),
    };
    partition.traffic.is_continuous().then(|| {
        Finding::new(format!("{partition} cannot commit behind {link:?}"))
            .aged(age)
            .witnessed_by(Evidence::Fetches, [link.follower])
            .witnessed_by(Evidence::Offsets, [link.leader, link.follower])
    })
}
