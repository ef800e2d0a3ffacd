//! Records what `--topic` and `--partition` match, so that a typo is not taken for a quiet topic.

use super::filter::Filter;
use crate::ui::patterns::TopicArg;

#[derive(Debug)]
pub(crate) struct Selection {
    /// The number of selected partitions that existed at any point of the log.
    pub(crate) partitions: usize,
    pub(crate) unmatched: Vec<UnmatchedTopic>,
}

/// A `--topic` argument that matches no topic in the log.
#[derive(Debug)]
pub(crate) struct UnmatchedTopic {
    pub(crate) arg: TopicArg,
    /// The topic and index of the partition that has this name, such as `orders-3`.
    pub(crate) partition: Option<(String, i32)>,
}

impl Selection {
    pub(super) fn new(filter: &Filter) -> Self {
        let unmatched = filter.topics.iter().map(|arg| UnmatchedTopic {
            arg: arg.clone(),
            partition: None,
        });
        Self {
            partitions: 0,
            unmatched: unmatched.collect(),
        }
    }

    /// Notes a partition of the cluster, whether or not it is selected.
    pub(super) fn add(&mut self, filter: &Filter, topic: &str, index: i32) {
        self.partitions += usize::from(filter.matches_partition(topic, index));
        self.unmatched
            .retain(|unmatched| !unmatched.arg.matches(topic));
        for unmatched in &mut self.unmatched {
            let parts = unmatched.arg.name().and_then(|name| name.rsplit_once('-'));
            if parts.is_some_and(|(name, number)| name == topic && number.parse() == Ok(index)) {
                unmatched.partition = Some((topic.to_owned(), index));
            }
        }
    }
}
