//! The AlterClientQuotas handler.
//!
//! A repeated entity or a NaN quota gets INVALID_REQUEST, and changes nothing. Apache Kafka applies
//! the first entry of a repeated entity despite its error, and stores NaN.
//!
//! An IP quota that names a host gets INVALID_REQUEST too. Apache Kafka resolves the name.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{QuotaEntity, Record};
use klamm_protocol::data::metadata::ClientQuotaRecord;
use klamm_protocol::data::metadata::client_quota_record::EntityData;
use klamm_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, RequestEntryData, ResponseEntityData,
    ResponseEntryData,
};
use klamm_protocol::{ErrorCode, SmallString};

use crate::assignment::check_size;
use crate::refusal::Refusal;
use crate::{Decision, View};

#[cfg(test)]
mod tests;

/// The quota entity type for users.
pub(crate) const USER: &str = "user";
pub(crate) const CLIENT_ID: &str = "client-id";
pub(crate) const IP: &str = "ip";

/// The quota key that limits the creation and deletion of partitions.
pub(crate) const MUTATION_RATE: &str = "controller_mutation_rate";

/// The quota keys for users and client ids. An integer quota is paired with its maximum value, and
/// a fractional quota with `None`.
const USER_QUOTAS: &[(&str, Option<f64>)] = &[
    ("consumer_byte_rate", Some(i64::MAX as f64)),
    (MUTATION_RATE, None),
    ("producer_byte_rate", Some(i64::MAX as f64)),
    ("request_percentage", None),
];
/// The IP quota keys.
const IP_QUOTAS: &[(&str, Option<f64>)] = &[("connection_creation_rate", Some(i32::MAX as f64))];

/// The maximum value of a quota whose Kafka config type is INT. The "too large" error message uses
/// it to tell INT quotas from LONG quotas.
const INT_LIMIT: f64 = i32::MAX as f64;

/// The tolerance when checking that a value is an integer.
const FRACTION: f64 = 1e-6;

/// Handles AlterClientQuotas (KIP-546). The changes to each entity are atomic.
pub fn alter_client_quotas(
    view: &View<'_>,
    request: &AlterClientQuotasRequest,
) -> Decision<AlterClientQuotasResponse> {
    let entities: Vec<QuotaEntity> = request.entries.iter().map(entity).collect();
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<&QuotaEntity> = entities
        .iter()
        .filter(|entity| !seen.insert(*entity))
        .collect();
    let mut answered = BTreeSet::new();
    let mut records = Vec::new();
    let mut entries = Vec::with_capacity(entities.len());
    for (entry, entity) in request.entries.iter().zip(&entities) {
        // Duplicates get a single result.
        if !answered.insert(entity) {
            continue;
        }
        let altered = match repeated.contains(entity) {
            true => Err(duplicate(entity)),
            false => alter(view, entity, entry),
        };
        let altered = altered.and_then(|new| {
            check_size(view, records.len(), new.len())?;
            records.extend(new);
            Ok(())
        });
        entries.push(answer(entity, altered.err()));
    }
    let mut decision = Decision::answer(AlterClientQuotasResponse {
        entries,
        ..Default::default()
    });
    if !request.validate_only {
        decision.records = records;
    }
    decision.atomic = true;
    decision
}

/// The quota entity that a request entry names. If an entity type is repeated, the last name wins.
fn entity(entry: &RequestEntryData) -> QuotaEntity {
    let parts = entry.entity.iter().map(|part| {
        let name = part.entity_name.as_ref().map(|name| Box::from(&**name));
        (Box::from(&*part.entity_type), name)
    });
    QuotaEntity(parts.collect())
}

fn alter(
    view: &View<'_>,
    entity: &QuotaEntity,
    entry: &RequestEntryData,
) -> Result<Vec<Record>, Refusal> {
    let mut keys = BTreeSet::new();
    if entry.ops.iter().any(|op| !keys.insert(&*op.key)) {
        return Err(duplicate(entity));
    }
    let known = known_quotas(entity)?;
    let current: BTreeMap<&str, f64> = view.image().client_quotas().of(entity).collect();
    let mut records = Vec::with_capacity(entry.ops.len());
    for op in &entry.ops {
        let key = &*op.key;
        if op.remove {
            if current.contains_key(key) {
                records.push(record(entity, key, None));
            }
            continue;
        }
        check_value(known, key, op.value)?;
        if current.get(key) != Some(&op.value) {
            records.push(record(entity, key, Some(op.value)));
        }
    }
    Ok(records)
}

/// Validates an entity and returns the quota keys that apply to it.
fn known_quotas(entity: &QuotaEntity) -> Result<&'static [(&'static str, Option<f64>)], Refusal> {
    let parts = &entity.0;
    if parts.is_empty() {
        return Err(invalid("Invalid empty client quota entity"));
    }
    for (kind, name) in parts {
        if ![USER, CLIENT_ID, IP].contains(&&**kind) {
            return Err(invalid(format!(
                "Unhandled client quota entity type: {kind}"
            )));
        }
        if name.as_deref() == Some("") {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
    }
    match parts.get(IP) {
        None => Ok(USER_QUOTAS),
        Some(_) if parts.len() > 1 => Err(invalid(
            "Invalid quota entity combination, IP entity shouldnot be combined with User or \
             ClientId",
        )),
        Some(Some(address)) if address.parse::<IpAddr>().is_err() => Err(invalid(format!(
            "{address} is not a valid IP or resolvable host."
        ))),
        Some(_) => Ok(IP_QUOTAS),
    }
}

fn check_value(known: &[(&str, Option<f64>)], key: &str, value: f64) -> Result<(), Refusal> {
    let Some((_, limit)) = known.iter().find(|(known, _)| *known == key) else {
        return Err(invalid(format!("Invalid configuration key {key}")));
    };
    if value.is_nan() || value <= 0.0 {
        return Err(invalid(format!("Quota {key} must be greater than 0")));
    }
    match limit {
        Some(limit) if value > *limit => {
            let kind = if *limit == INT_LIMIT {
                "an INT"
            } else {
                "a LONG"
            };
            let text = format!("Proposed value for {key} is too large for {kind}.");
            Err(invalid(text))
        }
        Some(_) if value % 1.0 > FRACTION => {
            Err(invalid(format!("{key} cannot be a fractional value.")))
        }
        _ => Ok(()),
    }
}

/// Builds a quota record. A value of `None` removes the quota.
fn record(entity: &QuotaEntity, key: &str, value: Option<f64>) -> Record {
    let parts = entity.0.iter().map(|(kind, name)| EntityData {
        entity_type: (&**kind).into(),
        entity_name: name.as_deref().map(Into::into),
        ..Default::default()
    });
    ClientQuotaRecord {
        entity: parts.collect(),
        key: key.into(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        ..Default::default()
    }
    .into()
}

fn answer(entity: &QuotaEntity, refusal: Option<Refusal>) -> ResponseEntryData {
    let parts = entity.0.iter().map(|(kind, name)| ResponseEntityData {
        entity_type: (&**kind).into(),
        entity_name: name.as_deref().map(SmallString::from),
        ..Default::default()
    });
    ResponseEntryData {
        error_code: refusal.as_ref().map_or(0, |refusal| refusal.code.0),
        error_message: refusal.map(|refusal| (&*refusal.text).into()),
        entity: parts.collect(),
        ..Default::default()
    }
}

fn duplicate(entity: &QuotaEntity) -> Refusal {
    let parts = entity.0.iter();
    let parts = parts.map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("null")));
    let parts: Vec<_> = parts.collect();
    invalid(format!(
        "Ignoring duplicate entity ClientQuotaEntity(entries={{{}}})",
        parts.join(", ")
    ))
}

pub(crate) fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, text)
}
