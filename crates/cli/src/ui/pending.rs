//! Reports a change whose response is late, or has not arrived at all.

use std::pin::pin;
use std::time::Duration;

use klamm_client::leadership::{PendingChange, comparison_progress, pending_change};
use klamm_client::{Admin, ApiKey};
use tokio::time::timeout;

use crate::ui::output::Output;
use crate::ui::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The controller normally responds within milliseconds.
const LATE: Duration = Duration::from_secs(5);

/// Runs `work`, which changes the cluster through `admin`, and shows its waits for a late response
/// or a comparison of logs. Afterwards, warns of a change that can still take effect, so `work`
/// must end on a signal.
pub(crate) async fn changing<T>(admin: &Admin, out: &Output, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let mut progress = None;
    let result = loop {
        if let Ok(result) = timeout(POLL_INTERVAL, &mut work).await {
            break result;
        }

        match (pending_change(admin), comparison_progress(admin)) {
            (Some(change), _) if !change.has_failed && change.sent_at.elapsed() >= LATE => {
                let progress = progress.get_or_insert_with(|| Progress::new(out));
                progress.show_late_response(change.sent_at.elapsed());
            }
            (_, Some(event)) => progress
                .get_or_insert_with(|| Progress::new(out))
                .update(event),
            _ => progress = None,
        }
    };
    drop(progress);

    if let Some(change) = pending_change(admin) {
        out.warn(&warning(change.api, change.sent_at.elapsed()));
    }
    result
}

fn warning(api: ApiKey, age: Duration) -> String {
    let risk = if api == ApiKey::ELECT_LEADERS {
        "the outcome of an unclean election is unknown, and a leader can still be elected"
    } else {
        "the outcome of a request is unknown, and the replica order can still change"
    };

    let left = PendingChange::LIFETIME.saturating_sub(age);
    if left.is_zero() {
        return format!("{risk}. Run 'klamm check' before the next change");
    }
    format!(
        "{risk}, because a broker may repeat the request. Wait {} s before the next change, even \
         a restore",
        left.as_secs_f64().ceil()
    )
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn warning_names_the_remaining_time() {
        let after = |api, millis| warning(api, Duration::from_millis(millis));

        expect!["the outcome of a request is unknown, and the replica order can still change, because a broker may repeat the request. Wait 85 s before the next change, even a restore"]
            .assert_eq(&after(ApiKey::ALTER_PARTITION_REASSIGNMENTS, 5_200));
        expect!["the outcome of an unclean election is unknown, and a leader can still be elected. Run 'klamm check' before the next change"]
            .assert_eq(&after(ApiKey::ELECT_LEADERS, 90_000));
    }
}
