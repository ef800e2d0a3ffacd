use std::str::FromStr;

use klamm_client::TopicPartition;

/// The value of `--partition`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PartitionSet {
    /// Every partition of the topic.
    All,
    /// Partition numbers, sorted and without duplicates. Never empty.
    Numbers(Vec<i32>),
}

/// Limit on listed partitions, so that `0-2147483647` cannot exhaust memory.
const MAX_NUMBERS: usize = 100_000;

impl PartitionSet {
    /// Pairs each topic with each listed partition number. Yields nothing for `All`.
    pub(crate) fn of<'a>(
        &'a self,
        topics: &'a [&str],
    ) -> impl Iterator<Item = TopicPartition> + 'a {
        let numbers = match self {
            Self::All => &[],
            Self::Numbers(numbers) => numbers.as_slice(),
        };
        let each = move |topic: &'a &str| {
            let numbers = numbers.iter();
            numbers.map(move |&number| TopicPartition::new(*topic, number))
        };
        topics.iter().flat_map(each)
    }

    pub(crate) fn contains(&self, partition: i32) -> bool {
        match self {
            Self::All => true,
            Self::Numbers(numbers) => numbers.binary_search(&partition).is_ok(),
        }
    }
}

impl FromStr for PartitionSet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("all") {
            return Ok(Self::All);
        }
        let mut numbers = Vec::new();
        for part in text.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (Some(first), Some(last)) = (number(first), number(last)) else {
                return Err("expected a number, a list such as 0,2,5-7, or all".to_owned());
            };
            if first > last {
                return Err(format!("the range {part} must be ascending"));
            }
            let range = first..=last;
            if numbers.len() + range.clone().take(MAX_NUMBERS + 1).count() > MAX_NUMBERS {
                return Err(format!("more than {MAX_NUMBERS} partitions"));
            }
            numbers.extend(range);
        }
        numbers.sort_unstable();
        numbers.dedup();
        Ok(Self::Numbers(numbers))
    }
}

fn number(text: &str) -> Option<i32> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if digits { text.parse().ok() } else { None }
}
