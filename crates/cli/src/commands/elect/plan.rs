use klamm_client::leadership::{self, Selection as _, WholeCluster};
use klamm_client::{TopicPartition, TopicSelection};
use klamm_plan::Cluster;

use super::args::ElectionType;
use super::request::{Request, Scope, Selection};
use crate::ui::errors::Problem;
use crate::ui::output::Output;
use crate::ui::patterns::none_matches;

impl leadership::Selection for Request {
    fn topics(&self) -> TopicSelection {
        self.scope.topics()
    }

    /// An invalid selection has nothing to wait for. The command reports it with [`resolve`].
    fn partitions(&self, cluster: &Cluster, _: klamm_client::ElectionType) -> Vec<TopicPartition> {
        resolve(self, Some(cluster)).unwrap_or_default()
    }

    fn is_named(&self, topic: &str) -> bool {
        self.scope.has_name(topic)
    }

    /// The request for the hidden topics has no list of partitions, so it can have no exclusions or
    /// waves.
    fn includes_hidden_topics(&self) -> bool {
        self.scope == Scope::All && self.excluded.is_empty() && self.batch_size.is_none()
    }
}

/// The partitions that need an election of this type.
fn candidates(election: ElectionType, cluster: &Cluster) -> Vec<TopicPartition> {
    WholeCluster.partitions(cluster, election.into())
}

/// Returns the partitions to elect leaders for. A cluster-wide election selects the partitions in
/// `cluster` that need an election. It selects none if `cluster` is `None`.
pub(crate) fn resolve(
    request: &Request,
    cluster: Option<&Cluster>,
) -> Result<Vec<TopicPartition>, Problem> {
    let mut partitions = match (&request.scope, cluster) {
        (Scope::Listed(partitions), _) => partitions.clone(),
        (Scope::Selected(selection), Some(cluster)) => selected(selection, cluster)?,
        (Scope::All, Some(cluster)) => candidates(request.election, cluster),
        _ => Vec::new(),
    };
    partitions.retain(|it| none_matches(&request.excluded, &it.topic));
    Ok(partitions)
}

/// Warns of each `--exclude-topic` argument that matches none of the `selected` topics.
pub(crate) fn warn_if_unmatched(request: &Request, selected: &Cluster, out: &Output) {
    for arg in &request.excluded {
        let mut names = selected.topics.keys().chain(selected.topic_errors.keys());
        if !names.any(|name| arg.matches(name)) {
            out.warn(&format!("--exclude-topic {arg} matches no selected topic"));
        }
    }
}

fn selected(selection: &Selection, cluster: &Cluster) -> Result<Vec<TopicPartition>, Problem> {
    let unmatched = selection.unmatched(cluster);
    if !unmatched.is_empty() {
        let names: Vec<_> = unmatched.iter().map(ToString::to_string).collect();
        let hint = unmatched.iter().find_map(|topic| topic.regex_hint());
        return Err(
            Problem::failure(format!("no topic matches {}", names.join(", ")))
                .because(
                    "no such topic exists, or this user lacks DESCRIBE on it; nothing was elected",
                )
                .next(
                    hint.as_deref()
                        .unwrap_or("list topics with 'klamm leaders --partitions'"),
                ),
        );
    }
    let partitions = selection.select(cluster);
    if partitions.is_empty() {
        return Err(
            Problem::failure("no matching topic has these partition numbers")
                .because("nothing was elected")
                .next("list partitions with 'klamm leaders --partitions'"),
        );
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::testing::cluster;

    #[test]
    fn preferred_and_unclean_elections_each_select_only_partitions_that_need_them() {
        let cluster = cluster(
            &[1, 2],
            &[
                ("led", 0, 1, &[1, 2], &[1, 2]),
                ("moved", 0, 2, &[1, 2], &[1, 2]),
                ("offline", 0, -1, &[3], &[3]),
            ],
        );
        let ids = |names: &[&'static str]| {
            Vec::from_iter(names.iter().map(|&name| TopicPartition::new(name, 0)))
        };
        assert_eq!(
            candidates(ElectionType::Preferred, &cluster),
            ids(&["moved", "offline"])
        );
        assert_eq!(
            candidates(ElectionType::Unclean, &cluster),
            ids(&["offline"])
        );
    }
}
