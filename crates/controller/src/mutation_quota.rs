//! The `controller_mutation_rate` quota (KIP-599), which limits how fast a client creates and
//! deletes partitions.
//!
//! Each partition takes a token from a bucket that refills at the quota's rate. A topic is admitted
//! whenever the bucket is not in debt, so it can have more partitions than the bucket holds.
//!
//! When there are too many buckets, the one that is furthest from its limit is forgotten. Apache
//! Kafka keeps each until it has been idle for an hour.
//!
//! A client in debt gets THROTTLING_QUOTA_EXCEEDED, or is only delayed if its request version is
//! older than that error.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{ClientQuotas, QuotaEntity};
use klamm_protocol::messages::request_header::RequestHeader;
use klamm_protocol::{ApiKey, ErrorCode};
use sha2::{Digest, Sha256};

use crate::alter_client_quotas::{CLIENT_ID, MUTATION_RATE, USER};
use crate::refusal::Refusal;
use crate::{Now, View};

#[cfg(test)]
mod tests;

/// The most token buckets in memory. The limit is needed because clients choose their client ids.
const MAX_BUCKETS: usize = 10_000;

/// A digest of the user and the client id that a bucket belongs to. Each can be 32 KiB long.
type BucketId = [u8; 32];

/// The token buckets of all clients. They exist only in a controller's memory.
#[derive(Clone, Debug)]
pub struct MutationQuotas {
    window: Duration,
    buckets: BTreeMap<BucketId, Bucket>,
}

/// The mutation quota of one request. The default is unlimited.
#[derive(Clone, Debug, Default)]
pub struct MutationQuota {
    bucket: Option<(BucketId, Bucket)>,
    /// Whether a topic is rejected while the bucket is in debt. Otherwise it is admitted, and only
    /// the client's next request is delayed.
    is_strict: bool,
    throttle_time_ms: i32,
}

#[derive(Clone, Copy, Debug)]
struct Bucket {
    /// Partitions per second.
    rate: f64,
    /// The tokens at the time `updated`; negative if the bucket is in debt.
    tokens: f64,
    updated: Now,
}

impl MutationQuotas {
    /// Creates full buckets, each of which holds the tokens for `window`. That is the product of
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`.
    pub fn new(window: Duration) -> Self {
        let buckets = BTreeMap::new();
        Self { window, buckets }
    }

    /// The quota of a request from `principal`. Once the request's decision is written, the caller
    /// must pass the quota to [`MutationQuotas::record`].
    pub fn quota(
        &self,
        view: &View<'_>,
        principal: &str,
        header: &RequestHeader,
        now: Now,
    ) -> MutationQuota {
        let user = principal.split_once(':').map_or("", |(_, name)| name);
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let Some((id, rate)) = resolve(view.image().client_quotas(), user, client_id) else {
            return MutationQuota::default();
        };
        let capacity = rate * self.window.as_secs_f64();
        let tokens = self.buckets.get(&id).map_or(capacity, |old| {
            let elapsed = now.0.saturating_sub(old.updated.0);
            capacity.min(old.tokens + rate * elapsed.as_secs_f64())
        });
        let bucket = Bucket {
            rate,
            tokens,
            updated: now,
        };
        MutationQuota {
            bucket: Some((id, bucket)),
            is_strict: is_strict(ApiKey(header.request_api_key), header.request_api_version),
            throttle_time_ms: 0,
        }
    }

    /// Stores what a request has consumed. If there are too many buckets, forgets the one that is
    /// furthest from being in debt.
    pub fn record(&mut self, quota: &MutationQuota) {
        self.buckets.extend(quota.bucket);
        if self.buckets.len() > MAX_BUCKETS {
            let debt_ends = |it: &Bucket| it.updated.0.as_secs_f64() - it.tokens / it.rate;
            let buckets = self.buckets.iter();
            let first = buckets.min_by(|(_, a), (_, b)| debt_ends(a).total_cmp(&debt_ends(b)));
            if let Some((&id, _)) = first {
                self.buckets.remove(&id);
            }
        }
    }
}

impl MutationQuota {
    /// How long the client must wait before its next request.
    pub fn throttle_time_ms(&self) -> i32 {
        self.throttle_time_ms
    }

    /// Takes the tokens for one topic's partitions.
    pub(crate) fn charge(&mut self, partitions: usize) -> Result<(), Refusal> {
        let Some((_, bucket)) = &mut self.bucket else {
            return Ok(());
        };
        // The conversion saturates.
        let debt_ms = |it: &Bucket| (-it.tokens / it.rate * 1000.0).round().max(0.0) as i32;
        if self.is_strict && bucket.tokens < 0.0 {
            self.throttle_time_ms = debt_ms(bucket);
            let text = format!("the {MUTATION_RATE} quota is exceeded; retry later");
            return Err(Refusal::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, text));
        }
        bucket.tokens -= partitions as f64;
        if !self.is_strict {
            self.throttle_time_ms = debt_ms(bucket);
        }
        Ok(())
    }
}

/// Whether clients of this API version understand THROTTLING_QUOTA_EXCEEDED.
fn is_strict(api: ApiKey, version: i16) -> bool {
    match api {
        ApiKey::CREATE_TOPICS => version >= 6,
        ApiKey::DELETE_TOPICS => version >= 5,
        ApiKey::CREATE_PARTITIONS => version >= 3,
        _ => false,
    }
}

/// Finds a client's bucket and rate. The user decides first, then the client id. For each, a quota
/// for the name precedes the default quota, which precedes a quota without that entity type.
///
/// Clients share a bucket if they agree in the entity types that the quota has. As in Apache Kafka,
/// an empty name does not match the default entity.
fn resolve(quotas: &ClientQuotas, user: &str, client_id: &str) -> Option<(BucketId, f64)> {
    let choices = |kind: &str, name: &str| {
        let parts = [Some(Some(Box::from(name))), Some(None), None];
        let parts = parts.map(|part| part.map(|name| (Box::<str>::from(kind), name)));
        let is_named = !name.is_empty();
        parts.into_iter().filter(move |it| is_named || it.is_none())
    };
    let mut entities = choices(USER, user).flat_map(|user| {
        let entity = move |client| QuotaEntity(user.clone().into_iter().chain(client).collect());
        choices(CLIENT_ID, client_id).map(entity)
    });
    let (entity, rate) = entities.find_map(|entity| {
        let (_, rate) = quotas.of(&entity).find(|(key, _)| *key == MUTATION_RATE)?;
        Some((entity, rate))
    })?;
    let mut id = Sha256::new();
    for (kind, name) in [(USER, user), (CLIENT_ID, client_id)] {
        let name = if entity.0.contains_key(kind) {
            name
        } else {
            ""
        };
        id.update(name.len().to_be_bytes());
        id.update(name);
    }
    // The metadata can hold NaN and infinity, which limit nothing.
    (rate.is_finite() && rate > 0.0).then(|| (id.finalize().into(), rate))
}
