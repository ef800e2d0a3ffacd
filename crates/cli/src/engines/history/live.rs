//! Replays the committed metadata log from the active controller.

use std::collections::BTreeMap;

use jiff::Timestamp;
use klamm_client::{ClientBuilder, ServerAddress};
use klamm_metadata::Image;
use klamm_net::{Cause, ConnectionOptions};
use klamm_protocol::ErrorCode;
use tokio::time::{Instant, sleep};

use super::filter::Filter;
use super::range::{Coverage, Source};
use super::replay::{History, Replay};
use crate::connect::metadata_log::{FetchError, Session, read_committed};
use crate::connect::{SECURITY_ADVICE, Target, is_security_mismatch};
use crate::ui::errors::Problem;
use crate::ui::output::Output;

const LISTENER_HINT: &str = "use --bootstrap-controller with the controller listener, or --dir";

/// Fetches and replays the metadata log, trying each controller until it finds the active one.
/// Starts over if a failover or log retention interrupts the read.
pub(crate) async fn read(
    target: &Target,
    filter: &Filter,
    out: &Output,
) -> Result<History, Problem> {
    if !target.is_controllers() {
        return Err(Problem::misuse("brokers do not serve the metadata log").next(LISTENER_HINT));
    }
    let client = target.client();
    let deadline = Instant::now() + target.timeout();
    let mut servers = client.config.bootstrap.servers().to_vec();
    let mut failures = BTreeMap::new();
    loop {
        for server in servers.clone() {
            let error = match read_from(client, &server, filter, out).await {
                Ok(history) => return Ok(history),
                Err(error) => error,
            };
            failures.insert(server.to_string(), format!("{server}: {error}"));
            if !error.is_retriable() || Instant::now() >= deadline {
                return Err(Problem::failure("failed to fetch the metadata log")
                    .because(Vec::from_iter(failures.into_values()).join("\n"))
                    .next(next_step(&error)));
            }
            if let FetchError::NotLeader(Some(leader)) = error
                && !servers.contains(&leader)
            {
                servers.insert(0, leader);
                break;
            }
        }
        sleep(client.config.retry_backoff).await;
    }
}

fn next_step(error: &FetchError) -> &'static str {
    match error {
        FetchError::Server(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            "grant this principal CLUSTER_ACTION on the cluster, or use --dir"
        }
        FetchError::Net(error) if is_security_mismatch(&error.cause) => SECURITY_ADVICE,
        FetchError::NotController => LISTENER_HINT,
        FetchError::Replay(_) => "use --dir to see the history up to this record",
        _ => "check the controllers' addresses, security settings and quorum, or use --dir",
    }
}

async fn read_from(
    client: &ClientBuilder,
    server: &ServerAddress,
    filter: &Filter,
    out: &Output,
) -> Result<History, FetchError> {
    let config = &client.config;
    let options = ConnectionOptions {
        client_id: Some(config.client_id.as_deref().unwrap_or("klamm").into()),
        max_frame_bytes: config.max_frame_bytes,
    };
    let timeout = config.request_timeout.min(config.default_api_timeout);
    let connector = client.connector();
    let open = || Session::open(&*connector, server, &options, timeout);
    let result = replay(open().await?, filter, out).await;
    // A listener that requires SASL closes the connection without an error.
    if matches!(result, Err(FetchError::Net(_)))
        && client.security.sasl().is_none()
        && let Ok(session) = open().await
        && let Err(error) = session.check_sasl_is_not_required().await
        && matches!(error.cause, Cause::Security(_))
    {
        return Err(error.into());
    }
    result
}

/// Replays the log from its start to the current high watermark.
async fn replay(
    mut session: Session,
    filter: &Filter,
    out: &Output,
) -> Result<History, FetchError> {
    let now = Timestamp::now();
    let first = session.fetch(0, 0).await?;
    let (log_start, end) = (first.log_start_offset, first.high_watermark);
    if end < 0 {
        return Err(FetchError::NotLeader(None));
    }
    let (image, start, mut last_epoch) = match log_start {
        ..=0 => (Image::new(), log_start, session.epoch()),
        _ => first_snapshot(&mut session, log_start).await?,
    };
    let mut replay = Replay::new(image, start, filter);
    // A fetch at offset 0 is redirected to the latest snapshot, which would hide most of the
    // history. That offset holds only the quorum's first leader change.
    let mut offset = start.max(1);
    while offset < end {
        let response = session.fetch(offset, last_epoch).await?;
        let records = response.records.unwrap_or_default();
        read_committed(&records, end, |batch| replay.batch(batch))?;
        if replay.next_offset() <= offset {
            return Err(FetchError::NoData);
        }
        offset = replay.next_offset();
        // Committed records cannot diverge. Their real epoch would be redirected too, if it
        // is older than every snapshot.
        last_epoch = session.epoch();
    }

    let history = replay.finish(Source::Controller, now);
    let needs_earlier_records = filter.since.is_none() || history.range.coverage != Coverage::Full;
    if start > log_start && needs_earlier_records {
        out.warn(
            "the history begins at the latest snapshot, because the controller serves no older one \
             after a restart; use --dir to read the earlier records",
        );
    }
    Ok(history)
}

/// Fetches the oldest snapshot that can be found. Returns its image, end offset and epoch.
///
/// That is normally the snapshot at the log start offset. A restart moves Apache Kafka's log start
/// offset back to the first segment, where no snapshot ends. Only the latest snapshot can then be
/// fetched, because no response names another.
async fn first_snapshot(
    session: &mut Session,
    log_start: i64,
) -> Result<(Image, i64, i32), FetchError> {
    let epoch = oldest_snapshot_epoch(session, log_start).await?;
    match session.snapshot(log_start, epoch).await {
        Ok(image) => return Ok((image, log_start, epoch)),
        // Apache Kafka 4.4.0 returns the second error for a snapshot that it does not have.
        Err(FetchError::Server(
            ErrorCode::SNAPSHOT_NOT_FOUND | ErrorCode::UNKNOWN_SERVER_ERROR,
        )) => {}
        Err(error) => return Err(error),
    }

    // If retention has just deleted the snapshot, a retry finds the next one.
    let response = session.fetch(0, 0).await?;
    let latest = &response.snapshot_id;
    if response.log_start_offset != log_start || latest.end_offset < log_start {
        return Err(FetchError::Server(ErrorCode::SNAPSHOT_NOT_FOUND));
    }
    let image = session.snapshot(latest.end_offset, latest.epoch).await?;
    Ok((image, latest.end_offset, latest.epoch))
}

/// Finds the epoch of the KRaft snapshot at the log start offset.
///
/// No API returns this epoch, so it is found by binary search. Each step fetches offset
/// `log_start + 1` and sends a guess as `last_fetched_epoch`. The response contains a snapshot
/// id if and only if the guess is too low.
async fn oldest_snapshot_epoch(session: &mut Session, log_start: i64) -> Result<i32, FetchError> {
    let (mut low, mut high) = (0, session.epoch());
    while low < high {
        let middle = low.midpoint(high);
        let response = session.fetch(log_start.saturating_add(1), middle).await?;
        if response.snapshot_id.end_offset >= 0 {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}
