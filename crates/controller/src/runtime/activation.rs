//! The records that a controller writes when it becomes active.

use klamm_metadata::{
    ConfigResource, ConfigResourceKind, Controller, Feature, Image, Loader, Record,
};
use klamm_protocol::Offset;
use klamm_protocol::data::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, ConfigRecord, EndTransactionRecord,
};

use super::{Config, Error, MetadataStorage};

/// Returns the records that a newly active controller must append. If the previous controller left
/// a metadata transaction open, they abort it. If the log has no `metadata.version`, they include
/// the bootstrap records, unless a snapshot shows that the cluster already exists.
pub(super) fn records<S: MetadataStorage>(
    log: &Loader,
    snapshot_end: Offset,
    config: &Config,
    storage: &mut S,
) -> Result<Vec<Record>, Error<S::Error>> {
    let mut records = Vec::new();
    if log.in_transaction() {
        records.push(Record::from(AbortTransactionRecord {
            reason: Some("another controller is active".into()),
            ..AbortTransactionRecord::default()
        }));
    }
    if log.image().features().metadata_version().is_none() {
        if snapshot_end > Offset(0) {
            return Err(Error::NoMetadataVersion(snapshot_end));
        }
        let bootstrap = storage.bootstrap_records()?;
        if bootstrap.is_empty() {
            return Err(Error::NoBootstrap);
        }
        let min_isr = config.controller.min_insync_replicas;
        records.extend(first_records(bootstrap, min_isr));
    }
    Ok(records)
}

/// The first records of a new cluster: the bootstrap records, and the `min.insync.replicas` default
/// that ELR requires. As in Apache Kafka, the records are wrapped in a metadata transaction if the
/// `metadata.version` supports that.
fn first_records(bootstrap: Vec<Record>, min_insync_replicas: usize) -> Vec<Record> {
    let mut image = Image::new();
    for record in &bootstrap {
        // An invalid record is reported when it is appended.
        let _ = image.apply(record);
    }
    let mut records = bootstrap;
    let resource = ConfigResource::all_nodes();
    let is_set = image
        .configs()
        .value(&resource, MIN_INSYNC_REPLICAS)
        .is_some();
    if image
        .features()
        .level(Feature::ELIGIBLE_LEADER_REPLICAS_VERSION)
        > 0
        && !is_set
    {
        // Eligible leader replicas require one cluster-wide value.
        let ConfigResourceKind(resource_type) = resource.kind;
        records.push(
            ConfigRecord {
                resource_type,
                resource_name: (&*resource.name).into(),
                name: MIN_INSYNC_REPLICAS.into(),
                value: Some(min_insync_replicas.to_string().as_str().into()),
                ..ConfigRecord::default()
            }
            .into(),
        );
    }
    let version = image.features().metadata_version();
    if version.is_some_and(|version| version.allows_transactions()) {
        let begin = BeginTransactionRecord {
            name: Some("Bootstrap records".into()),
            ..BeginTransactionRecord::default()
        };
        records.insert(0, begin.into());
        records.push(EndTransactionRecord::default().into());
    }
    records
}

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// Builds the record that registers `controller`. Returns `None` if the same incarnation is already
/// registered, or if the `metadata.version` does not support controller registration.
pub(super) fn registration(image: &Image, controller: &Controller) -> Option<Record> {
    let version = image.features().metadata_version()?;
    let known = image.cluster().controller(controller.id);
    let is_known = known.is_some_and(|known| known.incarnation == controller.incarnation);
    let is_missing = version.allows_controller_registration() && !is_known;
    is_missing.then(|| controller.to_record().into())
}

#[cfg(test)]
mod tests {
    use klamm_protocol::data::metadata::FeatureLevelRecord;

    use super::*;

    fn level(name: &str, feature_level: i16) -> Record {
        FeatureLevelRecord {
            name: name.into(),
            feature_level,
            ..FeatureLevelRecord::default()
        }
        .into()
    }

    #[test]
    fn bootstrap_records_match_apache_kafka() {
        let elr = "eligible.leader.replicas.version";
        let records = first_records(vec![level("metadata.version", 33), level(elr, 1)], 2);
        assert!(matches!(&records[0], Record::BeginTransaction(r)
            if r.name.as_deref() == Some("Bootstrap records")));
        assert_eq!(
            records[1..3],
            [level("metadata.version", 33), level(elr, 1)]
        );
        assert!(matches!(&records[3], Record::Config(r)
            if (r.resource_type, &*r.resource_name, &*r.name, r.value.as_deref())
                == (4, "", "min.insync.replicas", Some("2"))));
        assert!(matches!(records[4], Record::EndTransaction(_)));
        assert_eq!(records.len(), 5);
    }

    #[test]
    fn bootstrap_at_an_old_metadata_version_writes_no_transaction_markers_or_min_isr_config() {
        let records = first_records(vec![level("metadata.version", 7)], 1);
        assert_eq!(records, [level("metadata.version", 7)]);
    }

    fn controller(incarnation: u64) -> Controller {
        crate::runtime::testing::registration(crate::testing::NODE, incarnation)
    }

    #[test]
    fn controller_writes_one_register_controller_record_per_incarnation() {
        let mut image = Image::new();
        assert_eq!(registration(&image, &controller(1)), None);
        // Brokers of 3.6-IV2 do not know the record.
        for (version, is_allowed) in [(14, false), (15, true)] {
            image.apply(&level("metadata.version", version)).unwrap();
            let registers = registration(&image, &controller(1)).is_some();
            assert_eq!(registers, is_allowed);
        }
        image.apply(&controller(1).to_record().into()).unwrap();
        assert_eq!(registration(&image, &controller(1)), None);
        assert!(registration(&image, &controller(2)).is_some());
    }
}
