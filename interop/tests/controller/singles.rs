//! Runs single ACL, quota and SCRAM requests against the corresponding managers of Apache Kafka's
//! controller.

mod acls;
mod quotas;
mod scram;

use fastrand::Rng;
use klamm_controller::ControllerConfig;
use klamm_harness::java::{Value, json};
use klamm_metadata::{Image, Record};
use klamm_protocol::BrokerId;
use klamm_protocol::data::metadata::FeatureLevelRecord;

use crate::Context;

const CASES: usize = 1_000;
const FULL_CASES: usize = 20_000;
const CASES_A_CALL: usize = 500;

/// A request to a cluster with some initial records, and klamm's decision.
struct DecidedRequest {
    what: &'static str,
    stored: Vec<Value>,
    request: Value,
    results: Value,
    records: Value,
}

/// The input for Apache Kafka, and its expected output.
struct Case {
    input: Value,
    results: Vec<String>,
    records: Vec<String>,
}

pub(crate) fn decisions_match(context: &mut Context) {
    let mut rng = Rng::with_seed(context.seed);
    let count = match klamm_harness::is_full() {
        true => FULL_CASES,
        false => CASES,
    };
    let (mut compared, mut changing) = (0, 0);
    while compared < count {
        let cases: Vec<Case> = (0..CASES_A_CALL).map(|_| case(&mut rng)).collect();
        let input: Vec<&Value> = cases.iter().map(|case| &case.input).collect();
        let responses = context
            .java
            .call("singles", json!({ "cases": input }))
            .unwrap();
        for (case, response) in cases.iter().zip(responses.as_array().unwrap()) {
            compared += 1;
            changing += usize::from(!case.records.is_empty());
            assert_eq!(case.results, sorted(&response["results"]), "{}", case.input);
            assert_eq!(case.records, sorted(&response["records"]), "{}", case.input);
        }
    }
    println!("controller: {compared} requests; {changing} of them change something");
    assert!(changing > count / 10);
}

fn sorted(list: &Value) -> Vec<String> {
    let list = list.as_array().unwrap().iter().map(|item| {
        let mut item = item.clone();
        // Each side assigns its own id to a new ACL, and orders its output differently.
        if let Some(fields) = item.as_object_mut() {
            fields.remove("id");
            if let Some(entity) = fields.get_mut("entity").and_then(Value::as_array_mut) {
                entity.sort_by_key(Value::to_string);
            }
        }
        item.to_string()
    });
    let mut list: Vec<String> = list.collect();
    list.sort_unstable();
    list
}

fn choice<T: Copy>(rng: &mut Rng, of: &[T]) -> T {
    of[rng.usize(..of.len())]
}

fn case(rng: &mut Rng) -> Case {
    let level = choice(rng, &[10, 31, 32, 33, 33]);
    let mut image = Image::new();
    image
        .apply(&Record::from(FeatureLevelRecord {
            name: "metadata.version".into(),
            feature_level: level,
            ..Default::default()
        }))
        .unwrap();
    let config = ControllerConfig::new(BrokerId(100));
    let input = match rng.u8(..4) {
        0 => quotas::altered_quotas(rng, &mut image, &config),
        1 => scram::altered_scram(rng, &mut image, &config),
        2 => acls::created_acls(rng, &mut image, &config),
        _ => acls::deleted_acls(rng, &mut image, &config),
    };
    Case {
        input: json!({
            "what": input.what, "metadata_version": level, "records": input.stored,
            "request": input.request,
        }),
        results: sorted(&input.results),
        records: sorted(&input.records),
    }
}

fn apply(image: &mut Image, record: impl Into<Record>) {
    image.apply(&record.into()).unwrap();
}

fn text(text: &Option<klamm_protocol::SmallString>) -> Option<String> {
    text.as_ref().map(ToString::to_string)
}
