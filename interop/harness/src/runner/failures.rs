use std::panic;
use std::sync::{Mutex, PoisonError};

/// The message and location of the first panic since the last `take`.
static SAID: Mutex<Option<String>> = Mutex::new(None);

/// Records panic messages, in addition to running the existing panic hook.
pub(crate) fn keep() {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        SAID.lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert_with(|| info.to_string());
        before(info);
    }));
}

/// Returns the message of the first panic since the last call.
pub(crate) fn take() -> Option<String> {
    SAID.lock().unwrap_or_else(PoisonError::into_inner).take()
}
