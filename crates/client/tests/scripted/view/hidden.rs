//! The election of a whole cluster by a user who may not describe all of its topics.

use klamm_client::leadership::{Election, Outcome, WaveOptions, WholeCluster, observe};
use klamm_client::{ElectionType, TopicSelection};
use klamm_protocol::messages::elect_leaders::ElectLeadersRequest;

use super::*;
use crate::support::{asked, elected, partition};

/// Returns a cluster with this authorizer, and the number of its elections without a list.
fn with_authorizer(class: &'static str) -> (Cluster, Arc<Mutex<usize>>) {
    let cluster = healthy(&modern(), 1);
    let null_lists = Arc::new(Mutex::new(0));
    for id in 1..=3 {
        set_configs(&cluster, id, Ok(vec![("authorizer.class.name", class)]));

        let count = null_lists.clone();
        cluster
            .broker(id)
            .on(move |_, request: ElectLeadersRequest| {
                let is_null = asked(&request).is_none();
                *count.lock().unwrap() += usize::from(is_null);
                Reply::Answer(elected(is_null.then_some(("hidden", 0, ErrorCode::NONE))))
            });
    }
    (cluster, null_lists)
}

#[tokio::test(start_paused = true)]
async fn hidden_partitions_are_elected_with_a_warning() {
    let (cluster, _) = with_authorizer("StandardAuthorizer");
    let admin = cluster.admin().await;
    let mut election = Election::new(&admin, ElectionType::Preferred);

    let result = election.elect(&WholeCluster, Default::default(), drop);
    assert!(result.await.unwrap());
    assert!(
        election.unverified()[0]
            .reason
            .contains("nothing was compared")
    );
    assert_eq!(election.finish()[&partition("hidden", 0)], Outcome::Changed);
}

#[tokio::test(start_paused = true)]
async fn election_keeps_its_result_if_the_last_read_fails() {
    let (cluster, null_lists) = with_authorizer("StandardAuthorizer");
    for id in 1..=3 {
        let (shared, null_lists) = (cluster.clone(), null_lists.clone());
        cluster.broker(id).on(
            move |_, _: MetadataRequest| match *null_lists.lock().unwrap() {
                0 => Reply::Answer(shared.metadata().clone()),
                _ => Reply::Close,
            },
        );
    }
    let admin = cluster.admin().await;
    let mut election = Election::new(&admin, ElectionType::Preferred);

    let result = election.elect(&WholeCluster, Default::default(), drop);
    assert!(result.await.unwrap());
    assert_eq!(election.finish()[&partition("hidden", 0)], Outcome::Changed);
    assert!(observe(&admin, &TopicSelection::All).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn election_without_a_list_needs_an_authorizer_and_a_complete_lenient_run() {
    for (class, strict, is_in_sync) in [
        ("", false, true),
        ("StandardAuthorizer", true, true),
        ("StandardAuthorizer", false, false),
    ] {
        let (cluster, null_lists) = with_authorizer(class);
        if !is_in_sync {
            cluster.metadata().topics[0].partitions[0].replica_nodes = [2, 1].into_iter().collect();
            large::set_isr(&cluster, 0, &[1]);
        }

        let admin = cluster.admin().await;
        let mut election = Election::new(&admin, ElectionType::Preferred);
        let mut options = WaveOptions::default();
        options.strict = strict;
        let is_complete = election.elect(&WholeCluster, options, drop).await.unwrap();

        assert_eq!(is_complete, is_in_sync);
        assert_eq!(
            *null_lists.lock().unwrap(),
            0,
            "{class:?}, strict: {strict}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn election_without_a_list_is_omitted_if_a_visible_leader_has_changed_meanwhile() {
    let (cluster, null_lists) = with_authorizer("StandardAuthorizer");
    let admin = cluster.admin().await;
    let before = observe(&admin, &TopicSelection::All).await.unwrap();
    let mut election = Election::new(&admin, ElectionType::Preferred);
    election.run(&[], Default::default(), drop).await.unwrap();

    cluster.metadata().topics[0].partitions[0].leader_id = 2;
    assert!(!election.elect_hidden(&before).await.unwrap());
    assert_eq!(*null_lists.lock().unwrap(), 0);
}
