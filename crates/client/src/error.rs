use std::fmt::Write as _;
use std::time::Duration;

use klamm_net::{Cause, NetError, ServerAddress, VersionsError, seconds};
use klamm_protocol::{ApiKey, BrokerId, ErrorCode, Listener, Request, SmallString, VersionRange};
use thiserror::Error;

/// The failure of a whole call. Messages name the server, the cause and, if possible, the next
/// step.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ClientError {
    /// Every server that was tried failed, during bootstrap or a later metadata refresh.
    #[error("{}", no_server_text(.failures))]
    NoServer {
        /// The last error from each server.
        failures: Vec<ClientError>,
    },
    /// Connecting to a server or exchanging a request with it failed.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The call's deadline passed, or all retries were used.
    #[error("{}", gave_up_text(self))]
    GaveUp {
        /// The request's API.
        api: ApiKey,
        /// The elapsed time.
        after: Duration,
        /// The number of attempts.
        attempts: u32,
        /// Whether the retries were used up before the deadline passed.
        out_of_retries: bool,
        /// The error of the last attempt, or `None` if the deadline passed before the first.
        last: Option<Box<ClientError>>,
        /// Whether a mutating request may have been applied.
        outcome_unknown: bool,
    },
    /// A request that changes the cluster was sent, but its response was lost or could not be
    /// decoded. The client did not retry, either because the request is not idempotent or because
    /// the error is not retriable.
    #[error(
        "{cause}; whether {api} was applied is unknown: check the cluster's state before retrying"
    )]
    OutcomeUnknown {
        /// The request's API.
        api: ApiKey,
        /// Why no usable response arrived.
        cause: NetError,
    },
    /// The server does not support the required API or version.
    #[error("{}", unsupported_text(.server, *.api, *.offered, *.needed, .reason))]
    Unsupported {
        /// The request's API.
        api: ApiKey,
        /// The server that lacks the API or version.
        server: ServerAddress,
        /// The versions that the server supports.
        offered: VersionRange,
        /// The versions that the call can use.
        needed: VersionRange,
        /// The feature that requires a later version, such as `an unclean election`.
        reason: Option<&'static str>,
    },
    /// The client is not authorized.
    #[error("{server}: not authorized: {api} failed with {code}{}", after_colon(.message))]
    NotAuthorized {
        /// The request's API.
        api: ApiKey,
        /// The server that denied the request.
        server: ServerAddress,
        /// One of the authorization error codes.
        code: ErrorCode,
        /// The server's error message.
        message: Option<SmallString>,
    },
    /// The server returned a top-level error.
    #[error("{server}: {api} failed with {code}{}{}", after_colon(.message), next_step(*.code))]
    Server {
        /// The request's API.
        api: ApiKey,
        /// The server that returned the error.
        server: ServerAddress,
        /// The error code.
        code: ErrorCode,
        /// The server's error message.
        message: Option<SmallString>,
    },
    /// The cluster has no node with this id now.
    #[error("{server}: the cluster has no live node {node}; describe the cluster to see its nodes")]
    UnknownNode {
        /// The requested node.
        node: BrokerId,
        /// The server that supplied the metadata.
        server: ServerAddress,
    },
    /// The server knows of no active controller now.
    #[error("{server}: the cluster has no active controller now; check its controllers")]
    NoController {
        /// The server that supplied the metadata.
        server: ServerAddress,
    },
    /// The call was cancelled, or the async runtime shut down, before the call completed.
    #[error("the client was stopped before the call completed")]
    Stopped,
    /// A request that waits for a broker's disks or for ZooKeeper has timed out, in this call or an
    /// earlier one.
    #[error(
        "{server}: no response to {api}, which is rarely retried because it blocks a request handler"
    )]
    #[non_exhaustive]
    Blocked {
        /// The request's API.
        api: ApiKey,
        /// The broker.
        server: ServerAddress,
    },
}

impl From<VersionsError> for ClientError {
    fn from(error: VersionsError) -> Self {
        match error {
            VersionsError::Net(error) => Self::Net(error),
            VersionsError::Refused { server, code } => {
                Self::from_response(ApiKey::API_VERSIONS, &server, code, None)
            }
        }
    }
}

impl ClientError {
    /// Converts a top-level error code to a result.
    pub(crate) fn check<R: Request>(
        server: &ServerAddress,
        code: i16,
        message: Option<SmallString>,
    ) -> Result<(), Self> {
        match ErrorCode(code) {
            ErrorCode::NONE => Ok(()),
            code => Err(Self::from_response(R::KEY, server, code, message)),
        }
    }

    pub(crate) fn from_response(
        api: ApiKey,
        server: &ServerAddress,
        code: ErrorCode,
        message: Option<SmallString>,
    ) -> Self {
        let server = server.clone();
        if is_authorization(code) {
            Self::NotAuthorized {
                api,
                server,
                code,
                message,
            }
        } else {
            Self::Server {
                api,
                server,
                code,
                message,
            }
        }
    }

    /// Whether connecting failed because every server lacks Metadata, as a controller's listener does.
    pub fn is_from_controller_listener(&self) -> bool {
        match self {
            Self::Unsupported { api, offered, .. } => {
                *api == ApiKey::METADATA && offered.is_empty()
            }
            Self::NoServer { failures } => {
                !failures.is_empty() && failures.iter().all(Self::is_from_controller_listener)
            }
            _ => false,
        }
    }

    /// Whether a retry may succeed.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Net(error) => error.cause.is_retriable(),
            Self::Server { code, .. } => code.is_retriable(),
            Self::NoController { .. } | Self::Blocked { .. } => true,
            Self::NoServer { failures } => Self::are_retriable(failures.iter()),
            _ => false,
        }
    }

    /// Whether to retry after every server has failed, given each server's error. Returns false if
    /// any server rejected the credentials, even if the other errors are retriable, because
    /// repeated login attempts can lock an account.
    pub(crate) fn are_retriable<'a>(mut failures: impl Iterator<Item = &'a Self> + Clone) -> bool {
        !failures.clone().any(Self::is_security_rejection) && failures.any(Self::is_retriable)
    }

    /// Whether TLS or SASL failed in a way that a retry cannot fix.
    pub(crate) fn is_security_rejection(&self) -> bool {
        match self {
            Self::Net(NetError {
                cause: Cause::Security(cause),
                ..
            }) => !cause.is_retriable(),
            Self::NoServer { failures } => failures.iter().any(Self::is_security_rejection),
            _ => false,
        }
    }

    /// The error code, if a server returned one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::NotAuthorized { code, .. } | Self::Server { code, .. } => Some(*code),
            Self::GaveUp {
                last: Some(last), ..
            } => last.code(),
            _ => None,
        }
    }
}

pub(crate) fn is_authorization(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            | ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED
    )
}

macro_rules! item_error {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Error)]
        #[error("{code}{}", after_colon(.message))]
        pub struct $name {
            /// The error code.
            pub code: ErrorCode,
            /// The server's error message.
            pub message: Option<SmallString>,
        }

        impl $name {
            /// Converts an error code from a response to a result; NONE becomes `Ok`.
            pub(crate) fn check(code: i16, message: Option<SmallString>) -> Result<(), Self> {
                match ErrorCode(code) {
                    ErrorCode::NONE => Ok(()),
                    code => Err(Self { code, message }),
                }
            }

            pub(crate) fn left_out() -> Self {
                Self {
                    code: ErrorCode::UNKNOWN_SERVER_ERROR,
                    message: Some(SmallString::from_static("missing from the server's response")),
                }
            }
        }
    };
}

item_error!(
    /// The error for one topic or config resource. Others in the request may have succeeded.
    ItemError
);
item_error!(
    /// The error for one partition. Others in the request may have succeeded.
    PartitionError
);

impl PartitionError {
    /// Whether the partition already has the leader that the election would choose.
    pub fn is_election_not_needed(&self) -> bool {
        self.code == ErrorCode::ELECTION_NOT_NEEDED
    }
}

fn after_colon(message: &Option<SmallString>) -> String {
    match message {
        Some(message) if !message.is_empty() => format!(": {message}"),
        _ => String::new(),
    }
}

fn no_server_text(failures: &[ClientError]) -> String {
    match failures {
        [] => "the bootstrap list is empty; add a server as host:port".to_owned(),
        [failure] => failure.to_string(),
        failures => {
            let mut text = "none of the servers could be used:".to_owned();
            for failure in failures {
                // Writing to a string does not fail.
                let _ = write!(text, "\n  {failure}");
            }
            text
        }
    }
}

fn gave_up_text(error: &ClientError) -> String {
    let ClientError::GaveUp {
        api,
        after,
        attempts,
        out_of_retries,
        last,
        outcome_unknown,
    } = error
    else {
        return String::new();
    };
    let Some(last) = last else {
        return format!(
            "{api} was not sent: its timeout of {} had already expired",
            seconds(*after)
        );
    };
    let tries = if *attempts == 1 {
        "1 try"
    } else {
        &format!("{attempts} tries")
    };
    let mut text = format!("{last}; gave up after {} and {tries}", seconds(*after));
    if *out_of_retries {
        text.push_str(", the retry limit");
    }
    if *outcome_unknown {
        let _ = write!(text, "; whether {api} was applied is unknown");
    }
    text
}

fn unsupported_text(
    server: &ServerAddress,
    api: ApiKey,
    offered: VersionRange,
    needed: VersionRange,
    reason: &Option<&'static str>,
) -> String {
    if offered.is_empty() {
        let why = if api.listeners().contains(&Listener::Controller) {
            "it is too old, or not a Kafka broker or controller"
        } else {
            "only brokers do, and this may be a controller; connect to a broker"
        };
        return format!("{server}: this server does not support {api}: {why}");
    }
    let reason = reason
        .map(|reason| format!(" for {reason}"))
        .unwrap_or_default();
    let needs = if offered.max < needed.min {
        format!(
            "version {} or later is needed{reason}; upgrade the server",
            needed.min
        )
    } else {
        format!(
            "klamm supports versions up to {}; upgrade klamm",
            needed.max
        )
    };
    format!("{server}: this server supports {api} in version {offered}, but {needs}")
}

/// Advice for error codes that are not self-explanatory.
fn next_step(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::REQUEST_TIMED_OUT => "; increase the timeout, or check the controllers' logs",
        ErrorCode::NOT_CONTROLLER => {
            "; no active controller was found; check the controllers' logs"
        }
        ErrorCode::MISMATCHED_ENDPOINT_TYPE | ErrorCode::UNSUPPORTED_ENDPOINT_TYPE => {
            "; this is a broker where a controller was expected, or the other way round"
        }
        _ => "",
    }
}
