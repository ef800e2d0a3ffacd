//! Reports the progress of a long read.

use std::time::Duration;

use tokio::time::timeout;

use crate::Admin;
use crate::leadership::Event;
use crate::leadership::session::Session;

const INTERVAL: Duration = Duration::from_secs(1);
/// A smaller read takes long only if it waits for a faulty broker.
const MIN_BYTES: u64 = 2_000_000;

/// Runs `read`, which must use `admin`. If it downloads megabytes, `notify` receives
/// [`Event::Reading`] once a second, and while it compares logs [`Event::Comparing`].
pub fn report_download<T>(
    admin: &Admin,
    read: impl Future<Output = T>,
    mut notify: impl FnMut(Event),
) -> impl Future<Output = T> {
    // Boxing keeps a large future out of those of all callers.
    let (mut read, pool) = (Box::pin(read), admin.client.pool());
    async move {
        let before = pool.received_bytes();
        loop {
            if let Ok(result) = timeout(INTERVAL, &mut read).await {
                return result;
            }
            if let Some(event) = comparison_progress(admin) {
                notify(event);
            } else if let bytes @ MIN_BYTES.. = pool.received_bytes().saturating_sub(before) {
                notify(Event::Reading { bytes });
            }
        }
    }
}

/// Returns [`Event::Comparing`] while a comparison of logs through `admin` waits for lookups.
pub fn comparison_progress(admin: &Admin) -> Option<Event> {
    let replicas = Session::of(admin).lookups.waiting();
    (replicas > 0).then_some(Event::Comparing { replicas })
}
