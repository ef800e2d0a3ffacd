//! Leader elections that clients request.

use fastrand::Rng;
use klamm_metadata::Image;
use klamm_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};

use super::{Operation, RequestOptions, one_in, place};
use crate::connection::Exchange;
use crate::side::Side;

#[derive(Debug)]
struct Elect {
    kind: i8,
    places: Option<Vec<(&'static str, Vec<i32>)>>,
}

pub(super) fn election(rng: &mut Rng, image: &Image) -> Box<dyn Operation> {
    let kind = match one_in(rng, 40) {
        true => 2,
        false => rng.i8(0..=1),
    };
    let places = (!one_in(rng, 6)).then(|| {
        // Name each topic and partition once: duplicates are a known difference.
        let mut places: Vec<(&'static str, Vec<i32>)> = Vec::new();
        for _ in 0..rng.u8(1..=3) {
            let (topic, index) = place(rng, image);
            match places.iter_mut().find(|(name, _)| *name == topic) {
                Some((_, indexes)) if indexes.contains(&index) => {}
                Some((_, indexes)) => indexes.push(index),
                None => places.push((topic, vec![index])),
            }
        }
        places
    });
    Box::new(Elect { kind, places })
}

impl Operation for Elect {
    fn send(&self, side: &mut Side, options: RequestOptions) -> Exchange {
        let topics = self.places.as_ref().map(|places| {
            let topics = places.iter().map(|(topic, indexes)| TopicPartitions {
                topic: (*topic).into(),
                partitions: indexes.iter().copied().collect(),
                ..Default::default()
            });
            topics.collect()
        });
        let request = ElectLeadersRequest {
            election_type: self.kind,
            topic_partitions: topics,
            timeout_ms: 60_000,
            ..Default::default()
        };
        side.send(options, &request)
    }
}
