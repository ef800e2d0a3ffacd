//! The operations that are sent to the controllers.

mod brokers;
mod configs;
mod isr;
mod leaders;
mod moves;
mod reads;
mod security;
mod spread;
mod topics;

use std::fmt::Debug;

use fastrand::Rng;
use klamm_metadata::{Image, Partition};

use crate::connection::Exchange;
use crate::side::Side;

pub(crate) use brokers::{BROKERS, Register};
pub(crate) use spread::{Spread, TOPIC as PLACED};

/// A request that has the same meaning on both sides, because it uses symbolic names.
pub(crate) trait Operation: Debug {
    /// Sends the request with this side's ids and epochs.
    fn send(&self, side: &mut Side, options: RequestOptions) -> Exchange;

    /// Whether the response of Apache Kafka's controller may be stale.
    fn may_be_behind(&self) -> bool {
        false
    }

    /// For an operation with a randomized result: the properties that must match on both sides.
    fn spread(&self) -> Option<&Spread> {
        None
    }
}

/// How a request is sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestOptions {
    /// The number of versions below the latest, wrapping around to the latest.
    pub(crate) version: u8,
    /// The client's principal, if a broker forwards the request.
    pub(crate) principal: Option<&'static str>,
}

/// One operation of a history.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) options: RequestOptions,
    pub(crate) operation: Box<dyn Operation>,
}

const TOPICS: [&str; 5] = ["a", "b", "c", "d.e", "f"];
const PRINCIPALS: [&str; 2] = ["alice", "bob"];

impl Step {
    /// Generates a random operation. Most refer to existing entities.
    pub(crate) fn random(rng: &mut Rng, image: &Image) -> Self {
        let is_young = image.cluster().brokers().count() < 3;
        let (principal, operation): (bool, Box<dyn Operation>) = match rng.u8(..100) {
            0..60 if is_young && rng.bool() => (false, brokers::registration(rng, image)),
            0..4 => (false, brokers::registration(rng, image)),
            4..26 => (false, brokers::heartbeat(rng, image)),
            26 => (true, brokers::unregistration(rng)),
            27..29 => (false, brokers::producer_ids(rng)),
            29..36 => (true, topics::creation(rng, image)),
            36..39 => (true, topics::more_partitions(rng, image)),
            39..41 => (true, topics::deletion(rng)),
            41..57 => (false, isr::alteration(rng, image)),
            57..62 => (false, isr::directories(rng, image)),
            62..69 => (true, leaders::election(rng, image)),
            69..77 => (true, moves::reassignment(rng, image)),
            77..79 => (true, moves::list(rng)),
            79..86 => (true, configs::alteration(rng)),
            86..88 => (true, configs::description(rng)),
            88..91 => (true, security::acls(rng)),
            91 => (true, security::quotas(rng)),
            92 => (true, security::scram(rng)),
            93..95 => (true, configs::features(rng)),
            95..97 => (true, spread::spread(rng)),
            _ => (true, reads::cluster(rng)),
        };
        let principal = (principal && rng.u8(..6) == 0).then(|| pick(rng, &PRINCIPALS));
        let version = if rng.u8(..4) == 0 { rng.u8(..) } else { 0 };
        let options = RequestOptions { version, principal };
        Self { options, operation }
    }
}

fn pick<T: Copy>(rng: &mut Rng, of: &[T]) -> T {
    of[rng.usize(..of.len())]
}

/// Returns true with a probability of one in the given number.
fn one_in(rng: &mut Rng, times: u8) -> bool {
    rng.u8(..times) == 0
}

/// Returns a deviation from the correct value: usually 0, occasionally 1 or -1.
fn off(rng: &mut Rng) -> i32 {
    match rng.u8(..20) {
        0 => -1,
        1 => 1,
        _ => 0,
    }
}

/// Picks an existing topic, or occasionally an arbitrary name.
fn topic(rng: &mut Rng, image: &Image) -> &'static str {
    let there: Vec<&str> = TOPICS
        .into_iter()
        .filter(|name| image.topics().by_name(name).is_some())
        .collect();
    match there.is_empty() || one_in(rng, 20) {
        true => pick(rng, &["a", "b", "c", "nowhere"]),
        false => pick(rng, &there),
    }
}

/// Picks a partition, usually an existing one.
fn place(rng: &mut Rng, image: &Image) -> (&'static str, i32) {
    let topic = topic(rng, image);
    let count = image
        .topics()
        .by_name(topic)
        .map_or(1, |topic| topic.partition_count());
    let beyond = i32::from(one_in(rng, 30));
    let count = i32::try_from(count).unwrap_or(1);
    (topic, rng.i32(0..count) + beyond)
}

fn partition<'a>(image: &'a Image, (topic, index): (&str, i32)) -> Option<&'a Partition> {
    image.topics().by_name(topic)?.partition(index.into())
}

/// Picks distinct brokers in random order, occasionally with an unregistered id.
fn replicas(rng: &mut Rng, image: &Image) -> Vec<i32> {
    let mut all: Vec<i32> = image
        .cluster()
        .brokers()
        .map(|broker| broker.id.0)
        .collect();
    if one_in(rng, 12) {
        all.push(rng.i32(1..9));
    }
    rng.shuffle(&mut all);
    all.truncate(match rng.u8(..10) {
        0 => 1,
        1..4 => 2,
        4..9 => 3,
        _ => 4,
    });
    all
}
