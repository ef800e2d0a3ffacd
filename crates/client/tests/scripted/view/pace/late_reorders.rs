//! The wait for a reorder can outlast the view on which its new leader was chosen.

use klamm_protocol::messages::alter_partition_reassignments::AlterPartitionReassignmentsRequest;

use super::super::late_responses::accepted;
use super::*;

const DELAY: Duration = Duration::from_secs(85);

#[tokio::test(start_paused = true)]
async fn new_view_follows_a_late_reorder() {
    for pace in [false, true] {
        let f = Fixture::with(3, ["50"; 3]);
        f.cluster.metadata().topics[0].partitions[0].replica_nodes = [3, 1].into_iter().collect();
        // Broker 1 is a proven leader, so no trial makes its election.
        f.set_leader(1, 2);
        f.set_leader(2, 1);

        let reorders = Arc::new(Mutex::new(Vec::new()));
        let views = Arc::new(Mutex::new(Vec::new()));
        for server in &f.cluster.brokers {
            let (cluster, reorders, views) = (f.cluster.clone(), reorders.clone(), views.clone());
            server.on(move |_, _: AlterPartitionReassignmentsRequest| {
                reorders.lock().unwrap().push(Instant::now());
                let partition = &mut cluster.metadata().topics[0].partitions[0];
                partition.replica_nodes = [1, 3].into_iter().collect();
                Reply::After(DELAY, accepted())
            });
            server.on(move |_, _: ListPartitionReassignmentsRequest| {
                views.lock().unwrap().push(Instant::now());
                Reply::Answer(Default::default())
            });
        }

        let admin = f.cluster.admin().await;
        let view = read_view(&admin, Default::default()).await.unwrap();
        let mut plan = plan::drain(&view.cluster, &[BrokerId(3)].into(), &[].into(), None).unwrap();
        plan.begin_apply(&view.cluster).unwrap();
        let mut executor = Executor::with_view(&admin, plan, view, Instant::now().into_std());
        let mut options = ExecuteOptions::default();
        (options.pace, options.leader_wait) = (pace, Some(SECOND));

        // The time of the latest view before each election.
        let seen = Arc::new(Mutex::new(Vec::new()));
        for server in &f.cluster.brokers {
            let (f, views, seen) = (f.clone(), views.clone(), seen.clone());
            server.on(move |_, _: ElectLeadersRequest| {
                seen.lock()
                    .unwrap()
                    .extend(views.lock().unwrap().last().copied());
                Reply::Answer(elected([("t", 0, f.elect(0))]))
            });
        }

        executor.run(options, |_| {}).await.unwrap();

        let (reorders, seen) = (reorders.lock().unwrap(), seen.lock().unwrap());
        assert_eq!((reorders.len(), seen.len()), (1, 1), "pace: {pace}");
        assert!(seen[0] >= reorders[0] + DELAY, "pace: {pace}");
    }
}
