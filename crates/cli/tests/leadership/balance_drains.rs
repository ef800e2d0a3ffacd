//! What `klamm balance` does to another operator's drain, and to a plan file that it reuses.

use super::*;
use crate::support::{Finished, start_with_env};

const REFILL_WARNING: &str = "warning: broker 3 appears drained, but this balance makes it";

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
async fn weighted_balance_keeps_a_drain_and_prints_how_to_end_it() {
    let f = Fixture::new(EVEN).await;
    f.write_to_each_partition().await;
    f.demote(3).await;

    for weight in ["size", "bytes --sample 10ms"] {
        let line = f.line(&format!("balance --weight {weight}"));
        let finished = f.run_in_scratch(&line).await;
        let is_named = finished.stderr.contains("broker 3 still appears drained");
        assert!(is_named, "{finished}");
        assert_eq!(f.counts().await, [3, 3, 0]);

        let preview = f.run_printed(&finished, "balance").await;
        assert!(preview.stderr.contains(REFILL_WARNING), "{preview}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn balance_names_a_drained_broker_before_its_prompt_and_in_its_result() {
    let f = Fixture::new(EVEN).await;
    f.demote(3).await;

    let preview = f.run("balance --plan @p --dry-run --json").await;
    assert!(preview.contains(r#""refilled":[3]"#), "{preview}");

    let mut terminal = Terminal::start(&f.line("apply @p"), (200, 24));
    terminal.expect("broker 3 appears drained").await;
    terminal.expect("Continue?").await;
    terminal.press(&format!("y{ENTER}")).await;
    let (status, output) = terminal.end().await;
    let is_named = output.contains("broker 3 appeared drained, and gained leadership");
    assert!(status.success() && is_named, "{output}");

    for command in ["balance --dry-run", "restore @p"] {
        let finished = f.run_in_scratch(&f.line(command)).await;
        assert!(!finished.to_string().contains("drained"), "{finished}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_file_is_named_and_does_not_block_the_way_out_of_a_drain() {
    let f = Fixture::new(&SKEWED[..6]).await;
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

    fs::copy(f.expand("@balance.json"), f.expand("@end-drain.json")).unwrap();
    let election = f.run_in_scratch(&f.line("elect --all")).await;
    let preview = f.run_printed(&election, "balance").await;
    f.run_printed(&preview, "apply").await;
    assert_eq!(f.counts().await, [2, 2, 2]);
}
