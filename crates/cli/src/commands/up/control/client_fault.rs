//! The faults between a broker and its clients: their parameters, and their state for the API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::BrokerId;
use klamm_protocol::{ApiKey, ErrorCode, PartitionIndex};
use klamm_server::{ClientFault, FaultHit, FaultSelector, InjectedFault};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::api::parse;
use super::error::ApiError;
use crate::ui::table::plural;

/// How many faults are kept. The oldest one that has ended is forgotten first.
const MAX_RECORDS: usize = 10_000;
const MAX_DELAY_SECONDS: f64 = 3600.0;

/// Builds a fault from the parameters that it takes.
pub(super) type Parser = fn(&mut Parameters) -> Result<ClientFault, ApiError>;

/// The faults, by their name in a request's path.
pub(super) const ACTIONS: [(&str, Parser); 4] = [
    ("drop-responses", drop_responses),
    ("fail-requests", fail_requests),
    ("delay-responses", delay_responses),
    ("cut-clients", |_| Ok(ClientFault::Cut)),
];

/// The body of a request for any fault.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    api: Option<String>,
    error: Option<String>,
    count: Option<i64>,
    until_healed: Option<bool>,
    seconds: Option<f64>,
    topic: Option<String>,
    partition: Option<i32>,
    group: Option<String>,
    client_id: Option<String>,
}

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
    pub(super) node: i32,
    pub(super) description: String,
    pub(super) hits: u64,
    pub(super) is_active: bool,
    /// Omitted from the cluster's state, which the page polls.
    #[serde(skip_serializing_if = "Option::is_none")]
    requests: Option<Vec<Value>>,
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
        let record = self.records.get(&id)?;
        let mut state = FaultState::new(id, record);
        state.requests = Some(record.1.requests().iter().map(hit_to_json).collect());
        Some(state)
    }

    /// The timeline's label for a broker's active client faults, if it has any.
    pub(super) fn label(&self, node: BrokerId) -> Option<&'static str> {
        let records = self.records.values();
        let active = records.filter(|(id, fault)| *id == node && fault.is_active());
        let is_cut = active.map(|(_, it)| it.fault() == ClientFault::Cut).max()?;
        Some(if is_cut { "cut off" } else { "client fault" })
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
            description: describe(fault.fault()) + &describe_selector(fault.selector()),
            hits: fault.hits(),
            is_active,
            requests: None,
        }
    }
}

fn hit_to_json(hit: &FaultHit) -> Value {
    let targets = hit.targets.iter().map(|target| {
        let partition = target.partition.map(|index| index.0);
        json!({ "group": target.group, "topic": target.topic, "partition": partition })
    });
    let targets = Value::from_iter(targets);
    json!({ "api": hit.api.name(), "client_id": hit.client_id, "targets": targets })
}

fn describe_selector(selector: &FaultSelector) -> String {
    // The description is logged, so it must stay on one line.
    let field =
        |name, value: &Option<String>| Some(format!("{name} {}", value.as_ref()?.escape_debug()));
    let fields = [
        field("topic", &selector.topic),
        field("partition", &selector.partition.map(|it| it.0.to_string())),
        field("group", &selector.group),
        field("client id", &selector.client_id),
    ];
    match Vec::from_iter(fields.into_iter().flatten()).as_slice() {
        [] => String::new(),
        fields => format!(" matching {}", fields.join(", ")),
    }
}

fn describe(fault: ClientFault) -> String {
    let counted = |count: u32, api: ApiKey, noun| {
        let noun = format!("{} {noun}", api.name().unwrap_or_default());
        match count {
            ClientFault::UNTIL_HEALED => format!("every {noun}"),
            count => plural(count as usize, &noun),
        }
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

pub(super) fn parse_body(
    parser: Parser,
    body: &[u8],
) -> Result<(ClientFault, FaultSelector), ApiError> {
    let mut parameters: Parameters = parse(body)?;
    let fault = parser(&mut parameters)?;
    let unused = [
        ("api", parameters.api.is_some()),
        ("error", parameters.error.is_some()),
        ("count", parameters.count.is_some()),
        // A delay and a cut always last until they are healed.
        ("until_healed", parameters.until_healed == Some(false)),
        ("seconds", parameters.seconds.is_some()),
    ];
    if let Some((name, _)) = unused.iter().find(|(_, is_set)| *is_set) {
        let message = format!("unknown field `{name}` for this kind of fault; omit it");
        return Err(ApiError::bad_request(message));
    }
    let mut selector = FaultSelector::default();
    selector.topic = parameters.topic;
    selector.partition = parameters.partition.map(PartitionIndex);
    selector.group = parameters.group;
    selector.client_id = parameters.client_id;
    Ok((fault, selector))
}

fn take_required<T>(name: &str, value: &mut Option<T>) -> Result<T, ApiError> {
    let missing = || ApiError::bad_request(format!("missing field `{name}`"));
    value.take().ok_or_else(missing)
}

fn drop_responses(parameters: &mut Parameters) -> Result<ClientFault, ApiError> {
    let api = parameters.api.take();
    Ok(ClientFault::DropResponses {
        api: api.as_deref().map_or(Ok(ApiKey::PRODUCE), parse_api)?,
        count: take_count(parameters)?,
    })
}

fn fail_requests(parameters: &mut Parameters) -> Result<ClientFault, ApiError> {
    let api = take_required("api", &mut parameters.api)?;
    let error = take_required("error", &mut parameters.error)?;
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
        count: take_count(parameters)?,
    })
}

fn delay_responses(parameters: &mut Parameters) -> Result<ClientFault, ApiError> {
    let seconds = take_required("seconds", &mut parameters.seconds)?;
    if seconds <= 0.0 || seconds > MAX_DELAY_SECONDS {
        let message = format!("seconds must be above 0 and at most {MAX_DELAY_SECONDS}");
        return Err(ApiError::bad_request(message));
    }
    Ok(ClientFault::DelayResponses(Duration::from_secs_f64(
        seconds,
    )))
}

fn take_count(parameters: &mut Parameters) -> Result<u32, ApiError> {
    let count = match (parameters.count.take(), parameters.until_healed.take()) {
        (None, Some(true)) => return Ok(ClientFault::UNTIL_HEALED),
        (Some(_), Some(true)) => {
            let message = "count and until_healed cannot be combined; omit one of them";
            return Err(ApiError::bad_request(message));
        }
        (count, _) => count.unwrap_or(1),
    };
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
