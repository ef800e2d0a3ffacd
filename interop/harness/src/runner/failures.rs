use std::panic;
use std::sync::{Mutex, PoisonError};

/// The message and location of the first panic since the last `take`.
static LAST_MESSAGE: Mutex<Option<String>> = Mutex::new(None);

/// Records panic messages, in addition to running the existing panic hook.
pub(crate) fn record() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        LAST_MESSAGE
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert_with(|| info.to_string());
        before(info);
    }));
}

/// Returns the message of the first panic since the last call.
pub(crate) fn take() -> Option<String> {
    LAST_MESSAGE
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .take()
}
