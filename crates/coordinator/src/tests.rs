use std::time::Duration;

use klamm_metadata::Image;
use klamm_protocol::records::{Batch, RecordBatch, Stamp};
use klamm_protocol::{Bytes, ErrorCode, Offset};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(5);
const PRODUCER: Producer = Producer { id: 7, epoch: 0 };

/// Writes one record per request, and remembers each record's offset and transaction.
#[derive(Debug, Default, PartialEq)]
struct Journal(Vec<(Offset, Option<i64>)>);

impl Coordinator for Journal {
    type Request = Option<Producer>;
    type Response = ();
    type Effect = ();

    fn replay(&mut self, offset: Offset, _: &Record, id: Option<i64>) -> Result<(), ReplayError> {
        self.0.push((offset, id));
        Ok(())
    }

    fn activate(&mut self, _: &Context<'_>, out: &mut Outbox<Self>) {
        out.effects.push(());
    }

    fn handle(
        &mut self,
        id: RequestId,
        producer: Option<Producer>,
        _: &Context<'_>,
        out: &mut Outbox<Self>,
    ) {
        let records = vec![Record {
            key: Bytes::new(),
            value: None,
        }];
        match producer {
            Some(producer) => out.write_transactional(producer, records),
            None => {
                self.0.push((Offset(10 + self.0.len() as i64), None));
                out.write(records);
            }
        }
        out.respond(id, ());
    }

    fn deadline(&self) -> Option<Duration> {
        None
    }

    fn tick(&mut self, _: &Context<'_>, _: &mut Outbox<Self>) {}
}

/// A log that starts at offset 10.
#[derive(Default)]
struct Log {
    batches: Vec<Batch>,
    error: Option<ErrorCode>,
}

impl PartitionWriter for Log {
    fn append(&mut self, batch: RecordBatch) -> Result<Offset, ErrorCode> {
        self.error.map_or(Ok(()), Err)?;
        let base = 10 + self.batches.len() as i64;
        let stamp = Stamp {
            base_offset: Some(Offset(base)),
            ..Stamp::default()
        };
        self.batches.push(Batch::V2(batch.restamped(&stamp)));
        Ok(Offset(base + 1))
    }

    fn append_marker(&mut self, _: Marker) -> Result<Offset, ErrorCode> {
        Err(ErrorCode::INVALID_REQUEST)
    }
}

/// Handles a transactional request with id 1, then an ordinary one with id 2.
fn run(log: &mut Log) -> Runtime<Journal> {
    let image = Image::new();
    let context = Context::new(Duration::ZERO, 0, &image);
    let mut runtime = Runtime::activate(Journal::default(), Offset(10), TIMEOUT, &context, log);
    runtime.handle(RequestId(1), Some(PRODUCER), &context, log);
    runtime.handle(RequestId(2), None, &context, log);
    runtime
}

fn outputs(runtime: &mut Runtime<Journal>, high_watermark: i64) -> Vec<String> {
    runtime.set_high_watermark(Offset(high_watermark));
    let describe = |output| match output {
        Output::Response(id, ()) | Output::MarkerCommitted(id) => format!("response {}", id.0),
        Output::Failed(id, _) => format!("failed {}", id.0),
        Output::Effect(()) => "effect".into(),
        Output::Reload(_) => "reload".into(),
    };
    std::iter::from_fn(|| runtime.poll_output())
        .map(describe)
        .collect()
}

#[test]
fn coordinator_defers_responses_and_side_effects_until_its_records_are_committed() {
    let mut runtime = run(&mut Log::default());
    assert!(outputs(&mut runtime, 9).is_empty());
    assert_eq!(outputs(&mut runtime, 10), ["effect"]);
    assert_eq!(outputs(&mut runtime, 11), ["response 1"]);
    assert_eq!(outputs(&mut runtime, 12), ["response 2"]);
}

#[test]
fn coordinator_runs_side_effects_on_commit_even_after_the_request_timed_out() {
    let mut log = Log::default();
    let mut runtime = run(&mut log);
    assert_eq!(runtime.deadline(), Some(TIMEOUT));
    runtime.tick(&Context::new(TIMEOUT, 0, &Image::new()), &mut log);
    assert_eq!(
        outputs(&mut runtime, 12),
        ["failed 1", "failed 2", "effect"]
    );
}

#[test]
fn coordinator_fails_only_uncommitted_requests_on_not_enough_replicas() {
    let mut runtime = run(&mut Log::default());
    runtime.set_high_watermark(Offset(11));
    runtime.fail_uncommitted(ErrorCode::NOT_ENOUGH_REPLICAS);
    assert_eq!(
        outputs(&mut runtime, 12),
        ["failed 2", "effect", "response 1"]
    );
}

#[test]
fn failed_non_transactional_write_reloads_the_coordinator_state_from_the_log() {
    let error = Some(ErrorCode::MESSAGE_TOO_LARGE);
    let mut runtime = run(&mut Log {
        error,
        ..Log::default()
    });
    assert_eq!(outputs(&mut runtime, 0), ["failed 1", "failed 2", "reload"]);
    assert_eq!(runtime.coordinator().0, [(Offset(10), None)]);
}

#[test]
fn log_replay_rebuilds_the_coordinator_state() {
    let mut log = Log::default();
    let runtime = run(&mut log);
    let mut loaded = Journal::default();
    for batch in &log.batches {
        replay(&mut loaded, batch).unwrap();
    }
    assert_eq!(loaded.0, [(Offset(10), Some(7)), (Offset(11), None)]);
    assert_eq!(&loaded, runtime.coordinator());
}

#[test]
fn coordinator_keys_map_to_partitions_by_java_hash_code() {
    // The hashes are 97, 1772899 (a surrogate pair), -1220935248 and `i32::MIN`.
    for (key, partition) in [
        ("a", 47),
        ("\u{1f600}", 49),
        ("helloB", 48),
        ("polygenelubricants", 0),
    ] {
        assert_eq!(
            partition_for(key, 50).0,
            partition,
            "wrong coordinator partition for key {key}"
        );
    }
}
