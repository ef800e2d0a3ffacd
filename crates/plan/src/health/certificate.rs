//! Decides when the renewal of a broker's certificate is overdue.
//!
//! A certificate that is valid for 90 days gets 9 days of notice, and one that is valid for a day
//! gets 2.4 hours. One that the broker replaces before then is never reported.

use std::time::Duration;

use klamm_protocol::BrokerId;

use crate::{BrokerState, Finding, FindingKind};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The longest warning. Many tools renew a long-lived certificate a month before it expires.
const MAX_NOTICE: Duration = Duration::from_secs(14 * DAY);
/// Limits the warning to the last tenth of a lifetime, because a short-lived certificate is always
/// within [`MAX_NOTICE`] of its expiry.
const NOTICE_DIVISOR: u32 = 10;

/// A certificate that a broker has sent in a TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// The subject, as it is displayed.
    pub subject: String,
    /// The length of the validity period.
    pub lifetime: Duration,
    /// How much of it was left at the handshake. This does not count down while a connection stays
    /// open, because the broker may have loaded a new certificate meanwhile.
    pub remaining: Duration,
}

impl Certificate {
    /// Describes a certificate that is still valid.
    pub fn new(subject: impl Into<String>, lifetime: Duration, remaining: Duration) -> Self {
        Self {
            subject: subject.into(),
            lifetime,
            remaining,
        }
    }

    fn is_overdue(&self) -> bool {
        self.remaining < MAX_NOTICE.min(self.lifetime / NOTICE_DIVISOR)
    }
}

/// Describes the overdue certificate of a broker's chain that expires first.
pub(crate) fn expiring_certificate(id: BrokerId, broker: &BrokerState) -> Option<Finding> {
    let certificate = broker
        .certificates
        .iter()
        .filter(|certificate| certificate.is_overdue())
        .min_by_key(|certificate| certificate.remaining)?;

    let detail = format!(
        "certificate {} of broker {id} expires in {}",
        certificate.subject,
        rounded_down(certificate.remaining)
    );
    Some(Finding::general(FindingKind::CertificateExpiring, detail))
}

fn rounded_down(time: Duration) -> String {
    match time.as_secs() {
        seconds if seconds >= 2 * DAY => format!("{} days", seconds / DAY),
        seconds if seconds >= 2 * HOUR => format!("{} hours", seconds / HOUR),
        seconds if seconds >= 2 * MINUTE => format!("{} minutes", seconds / MINUTE),
        seconds => format!("{seconds} s"),
    }
}
