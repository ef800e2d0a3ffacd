//! The faults between a broker and its clients: their parameters, and their state for the API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::BrokerId;
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_server::{ClientFault, InjectedFault};
use serde::{Deserialize, Serialize};

use super::api::{NoParameters, parse};
use super::error::ApiError;
use crate::ui::table::plural;

/// How many faults are kept. The oldest one that has ended is forgotten first.
const MAX_RECORDS: usize = 10_000;
const MAX_DELAY_SECONDS: f64 = 3600.0;

/// Reads a fault from a request's body.
pub(super) type Parser = fn(&[u8]) -> Result<ClientFault, ApiError>;

/// The faults, by their name in a request's path.
pub(super) const ACTIONS: [(&str, Parser); 4] = [
    ("drop-responses", drop_responses),
    ("fail-requests", fail_requests),
    ("delay-responses", delay_responses),
    ("cut-clients", |body| {
        parse(body).map(|NoParameters {}| ClientFault::Cut)
    }),
];

/// The faults that were injected.
#[derive(Default)]
pub(super) struct History {
    records: BTreeMap<u64, (BrokerId, InjectedFault)>,
    last_id: u64,
    /// The brokers that got a fault since they were last healed. The fault may have reached its
    /// count by now, but a test cannot know when that happens, so it may still heal the broker.
    unhealed: BTreeSet<BrokerId>,
}

#[derive(Serialize)]
pub(super) struct FaultState {
    id: u64,
    node: i32,
    pub(super) description: String,
    hits: u64,
    is_active: bool,
}

impl History {
    pub(super) fn record(&mut self, node: BrokerId, fault: InjectedFault) -> FaultState {
        if self.records.len() >= MAX_RECORDS
            && let Some((&id, _)) = self.records.iter().find(|(_, (_, it))| !it.is_active())
        {
            self.records.remove(&id);
        }
        self.last_id += 1;
        self.unhealed.insert(node);
        let record = self.records.entry(self.last_id).or_insert((node, fault));
        FaultState::new(self.last_id, record)
    }

    pub(super) fn record_heal(&mut self, node: BrokerId) {
        self.unhealed.remove(&node);
    }

    pub(super) fn is_unhealed(&self, node: BrokerId) -> bool {
        self.unhealed.contains(&node)
    }

    pub(super) fn find(&self, id: u64) -> Option<FaultState> {
        Some(FaultState::new(id, self.records.get(&id)?))
    }

    pub(super) fn active(&self) -> Vec<FaultState> {
        let active = self.records.iter().filter(|(_, (_, it))| it.is_active());
        active
            .map(|(id, record)| FaultState::new(*id, record))
            .collect()
    }
}

impl FaultState {
    fn new(id: u64, (node, fault): &(BrokerId, InjectedFault)) -> Self {
        // Read first, so that the hits of an ended fault are final.
        let is_active = fault.is_active();
        Self {
            id,
            node: node.0,
            description: describe(fault.fault()),
            hits: fault.hits(),
            is_active,
        }
    }
}

fn describe(fault: ClientFault) -> String {
    let counted = |count: u32, api: ApiKey, noun| {
        plural(
            count as usize,
            &format!("{} {noun}", api.name().unwrap_or_default()),
        )
    };
    match fault {
        ClientFault::DropResponses { api, count } => {
            format!("drop {}", counted(count, api, "response"))
        }
        ClientFault::FailRequests { api, error, count } => {
            let error = error.name().unwrap_or_default();
            format!("fail {} with {error}", counted(count, api, "request"))
        }
        ClientFault::DelayResponses(delay) => {
            format!("delay responses by {} s", delay.as_secs_f64())
        }
        ClientFault::Cut => "cut off clients".to_owned(),
        other => format!("{other:?}"),
    }
}

fn drop_responses(body: &[u8]) -> Result<ClientFault, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        api: Option<String>,
        count: Option<i64>,
    }

    let Parameters { api, count } = parse(body)?;
    Ok(ClientFault::DropResponses {
        api: api.as_deref().map_or(Ok(ApiKey::PRODUCE), parse_api)?,
        count: parse_count(count)?,
    })
}

fn fail_requests(body: &[u8]) -> Result<ClientFault, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        api: String,
        error: String,
        count: Option<i64>,
    }

    let Parameters { api, error, count } = parse(body)?;
    let is_named = |code: &ErrorCode| {
        code.name()
            .is_some_and(|it| it.eq_ignore_ascii_case(&error))
    };
    let unknown = || {
        ApiError::bad_request(format!(
            "unknown error {error}; use Kafka's name, such as NOT_LEADER_OR_FOLLOWER"
        ))
    };
    Ok(ClientFault::FailRequests {
        api: parse_api(&api)?,
        error: ErrorCode::all().find(is_named).ok_or_else(unknown)?,
        count: parse_count(count)?,
    })
}

fn delay_responses(body: &[u8]) -> Result<ClientFault, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        seconds: f64,
    }

    let Parameters { seconds } = parse(body)?;
    if seconds <= 0.0 || seconds > MAX_DELAY_SECONDS {
        let message = format!("seconds must be above 0 and at most {MAX_DELAY_SECONDS}");
        return Err(ApiError::bad_request(message));
    }
    Ok(ClientFault::DelayResponses(Duration::from_secs_f64(
        seconds,
    )))
}

fn parse_count(count: Option<i64>) -> Result<u32, ApiError> {
    let count = count.unwrap_or(1);
    let valid = u32::try_from(count).ok().filter(|count| *count > 0);
    valid.ok_or_else(|| {
        let max = u32::MAX;
        ApiError::bad_request(format!(
            "count must be at least 1 and at most {max}, not {count}"
        ))
    })
}

fn parse_api(name: &str) -> Result<ApiKey, ApiError> {
    ApiKey::from_name(name).ok_or_else(|| {
        ApiError::bad_request(format!(
            "unknown API {name}; use Kafka's name, such as Produce"
        ))
    })
}
