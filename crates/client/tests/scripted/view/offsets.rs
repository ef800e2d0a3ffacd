//! Brokers that report their metadata offsets.

use klamm_protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey,
};

use super::*;

pub(super) const LATEST: i64 = COMMITTED - 1;

/// `offset` receives the time since this call.
pub(super) fn set_offset(
    cluster: &Cluster,
    id: usize,
    offset: impl Fn(Duration) -> i64 + Send + 'static,
) {
    set_offset_with_feature(cluster, id, "metadata.version", offset);
}

pub(super) fn set_offset_with_feature(
    cluster: &Cluster,
    id: usize,
    feature: &'static str,
    offset: impl Fn(Duration) -> i64 + Send + 'static,
) {
    let start = Instant::now();
    cluster.broker(id).on(move |_, _: ApiVersionsRequest| {
        let offers = ApiKey::all().map(|api| ApiVersion {
            api_key: api.0,
            min_version: api.stable_versions().min,
            max_version: api.stable_versions().max,
            ..Default::default()
        });
        Reply::Answer(ApiVersionsResponse {
            api_keys: offers.collect(),
            finalized_features: vec![FinalizedFeatureKey {
                name: feature.into(),
                ..Default::default()
            }],
            finalized_features_epoch: offset(start.elapsed()),
            ..Default::default()
        })
    });
}

/// Returns the number of topics in each Metadata response that has any.
pub(super) fn count_topics(cluster: &Cluster) -> Arc<Mutex<Vec<usize>>> {
    let counts = Arc::new(Mutex::new(Vec::new()));
    for server in &cluster.brokers {
        let (shared, counts) = (cluster.clone(), counts.clone());
        server.on(move |_, request: MetadataRequest| {
            let mut all = shared.metadata();
            let topics = std::mem::take(&mut all.topics);
            let mut response = all.clone();
            let is_requested = |topic: &&MetadataResponseTopic| {
                request
                    .topics
                    .as_ref()
                    .is_none_or(|named| named.iter().any(|it| it.name == topic.name))
            };
            response.topics = topics.iter().filter(is_requested).cloned().collect();
            all.topics = topics;
            counts
                .lock()
                .unwrap()
                .extend(Some(response.topics.len()).filter(|&it| it > 0));
            Reply::Answer(response)
        });
    }
    counts
}

/// A broker without an offset runs in ZooKeeper mode.
fn with_offsets(offsets: [Option<i64>; 3]) -> Cluster {
    let cluster = healthy(&modern(), 1);
    for (id, offset) in (1..).zip(offsets) {
        offset.inspect(|&offset| set_offset(&cluster, id, move |_| offset));
    }
    cluster
}

fn leader(cluster: &klamm_client::leadership::plan::Cluster) -> Option<BrokerId> {
    cluster.partition("t", 0).unwrap().leader
}

#[tokio::test(start_paused = true)]
async fn topics_are_read_once() {
    let cluster = with_offsets([Some(LATEST), Some(LATEST - 1), Some(LATEST)]);
    let reads = count_topics(&cluster);
    assert_eq!(
        statuses(&view(&cluster).await),
        [Responding, Stale, Responding]
    );
    assert_eq!(reads.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn most_advanced_broker_overrules_a_majority() {
    let cluster = with_offsets([Some(LATEST - 1), Some(LATEST - 1), Some(LATEST)]);
    freeze_metadata(&cluster, 1, 3_600 * SECOND);
    freeze_metadata(&cluster, 2, 3_600 * SECOND);
    // Without a new epoch, a comparison could not order the responses.
    cluster.metadata().topics[0].partitions[0].leader_id = 2;
    let view = view(&cluster).await;
    assert_eq!(statuses(&view), [Stale, Stale, Responding]);
    let (shown, _) = observe_merged(&cluster.admin().await, &TopicSelection::All)
        .await
        .unwrap();
    assert_eq!(
        [leader(&view.cluster), leader(&shown)],
        [Some(BrokerId(2)); 2]
    );
}

#[tokio::test(start_paused = true)]
async fn late_broker_that_advances_is_not_stale() {
    let cluster = healthy(&modern(), 1);
    for (id, delay) in [(1, 0), (2, 8), (3, 0)] {
        set_offset(&cluster, id, move |time| {
            LATEST + time.as_secs() as i64 - delay
        });
    }
    assert_eq!(statuses(&view(&cluster).await), [Responding; 3]);
}

#[tokio::test(start_paused = true)]
async fn doubtful_offsets_lead_to_a_comparison() {
    for (case, offsets) in [
        ("migration", [Some(LATEST), Some(LATEST), None]),
        (
            "lost metadata log",
            [Some(2 * LATEST), Some(LATEST), Some(LATEST)],
        ),
        ("caching proxies", [Some(30), Some(20), Some(10)]),
        ("one caching proxy", [Some(10); 3]),
    ] {
        let cluster = with_offsets(offsets);
        freeze_metadata(&cluster, 1, 3_600 * SECOND);
        elect_second_replica(&cluster);
        let view = view(&cluster).await;
        assert_eq!(statuses(&view), [Stale, Responding, Responding], "{case}");
        assert_eq!(leader(&view.cluster), Some(BrokerId(2)), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_topic_listing_is_no_hang() {
    let cluster = with_offsets([Some(LATEST); 3]);
    for server in &cluster.brokers {
        let metadata = cluster.metadata().clone();
        server.on(move |_, request: MetadataRequest| {
            let delay = SECOND * if request.topics.is_none() { 15 } else { 0 };
            Reply::After(delay, metadata.clone())
        });
    }
    assert_eq!(statuses(&view(&cluster).await), [Responding; 3]);
}
