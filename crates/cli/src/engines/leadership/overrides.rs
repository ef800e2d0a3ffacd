//! The last alternative of a refusal: the narrowest override, with everything that it accepts.

use klamm_client::leadership::Admission;

use crate::ui::overrides::{flags, losses};

/// Returns the comment lines that offer to repeat the command despite `refusal`. They follow the
/// repair, and have no command, so that pasting the repair never accepts a loss.
pub(super) fn override_lines(refusal: &Admission) -> Vec<String> {
    let broker = refusal.broker;
    let Some(needed) = refusal.needed_overrides() else {
        return vec![
            "# alternative: repeat this command without --strict".to_owned(),
            format!("#    to accept that broker {broker} may delete or reject records"),
        ];
    };

    let mut lines = vec![
        format!(
            "# alternative: repeat this command with {}",
            flags(&needed).join(" ")
        ),
        format!("#    to accept that {}", losses(&needed)),
    ];
    if !needed.brokers.is_empty() {
        lines.push(format!(
            "#    --force-broker skips the trial, and accepts any gap, lag, stalled link, refused \
             connection or failed read of broker {broker}"
        ));
    }
    lines
}
