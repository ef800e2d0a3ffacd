//! What `klamm balance` does to another operator's drain, and to a plan file that it reuses.

use super::*;
use crate::support::{Finished, start_with_env};

impl Fixture {
    /// Runs a command in the scratch directory, and asserts that it succeeds.
    async fn run_in_scratch(&self, line: &str) -> Finished {
        let finished = finish(start_with_env(line, self.cluster.dir(), &[])).await;
        assert_eq!(finished.code, Some(0), "{line}\n{finished}");
        finished
    }

    /// Runs the first `klamm SUBCOMMAND` that a command has printed.
    async fn run_printed(&self, finished: &Finished, subcommand: &str) -> Finished {
        let printed = finished
            .stderr
            .lines()
            .filter_map(|line| line.trim().strip_prefix("klamm "))
            .find(|line| line.starts_with(subcommand));
        let line = printed.unwrap_or_else(|| panic!("no {subcommand} in\n{finished}"));
        self.run_in_scratch(line).await
    }

    /// Writes one record to each partition of `t`.
    async fn write_to_each_partition(&self) {
        let producer = Producer::connect(self.config.clone(), Default::default())
            .await
            .unwrap();
        for partition in self.partitions().await {
            let record = ProducerRecord::new("t").partition(partition.index);
            let delivery = producer.send(record.value("value")).await.unwrap();
            delivery.await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_balance_keeps_a_drain_and_prints_its_restore() {
    let f = Fixture::new(EVEN).await;
    f.write_to_each_partition().await;
    f.demote(3).await;

    let mut finished = None;
    for weight in ["size", "bytes --sample 10ms", "count"] {
        let line = f.line(&format!("balance --weight {weight}"));
        let finished = finished.insert(f.run_in_scratch(&line).await);
        for text in ["broker 3 still appears drained", "repair that first"] {
            assert!(finished.stderr.contains(text), "{finished}");
        }
        assert_eq!(f.counts().await, [3, 3, 0]);
    }

    f.run_printed(&finished.unwrap(), "restore").await;
    assert_eq!(f.counts().await, [2, 2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_balance_does_not_end_a_later_drain() {
    let f = Fixture::new(UNBALANCED).await;
    f.run("balance --plan @p --dry-run").await;
    f.demote(3).await;

    let before = f.partitions().await;
    f.expect("apply @p", 1, "appears drained").await;
    assert_eq!(f.partitions().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn balance_names_a_broker_without_leaders_before_its_prompt_and_in_its_result() {
    let lists = [[1, 3, 2].as_slice(), &[2, 3, 1], &[1, 2, 3]].repeat(2);
    let f = Fixture::new(&lists).await;
    f.run("balance --plan @p --dry-run").await;

    let preview = f.run("apply @p --dry-run --json").await;
    assert!(preview.contains(r#""refilled":[3]"#), "{preview}");

    let mut terminal = Terminal::start(&f.line("apply @p"), (200, 24));
    terminal.expect("broker 3 appears drained").await;
    terminal.expect("Continue?").await;
    terminal.press(&format!("y{ENTER}")).await;
    let (status, output) = terminal.end().await;
    let is_named = output.contains("broker 3 appeared drained, and gained leadership");
    assert!(status.success() && is_named, "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_file_is_named_and_does_not_block_the_way_out_of_a_drain() {
    let f = Fixture::new(&UNBALANCED[..6]).await;
    for is_reused in [false, true] {
        let line = f.line("balance --plan balance.json");
        let finished = f.run_in_scratch(&line).await;
        let is_named = finished.stderr.contains("will undo both");
        assert_eq!(is_named, is_reused, "{finished}");
    }

    // The file is refused before the sample.
    f.demote(3).await;
    let late = "balance --weight bytes --sample 1h --plan @balance.json";
    f.expect(late, 1, "refusing to overwrite").await;

    let election = f.run_in_scratch(&f.line("elect --all")).await;
    f.run_printed(&election, "restore").await;
    assert_eq!(f.counts().await, [2, 2, 2]);
}
