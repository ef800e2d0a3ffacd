//! The Rust uses that the README and the manual show, against an embedded cluster.
//!
//! These programs must keep working. Editing one needs an upgrade step.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the examples print"
)]

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::leadership::{
    self, Check, CheckOptions, DrainFile, DrainFiles, DrainRequest, Election, ExecuteOptions,
    Executor, JournalFile, PlanFile, PlanFileError, PlanOptions, PlanRequest, PlanRun, PlanStore,
    Readiness, ReadinessCheck, Recovery, RecoveryOutcome, Roll, RollFile, RollOptions, StoreError,
    WaveOptions, WholeCluster, plan,
};
use klamm_client::{
    Admin, BrokerId, ElectLeadersOptions, ElectionScope, ElectionType, NewTopic, TopicPartition,
};
use klamm_server::EmbeddedCluster;
use tokio::sync::Mutex;

use crate::support::klamm;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const BROKER: BrokerId = BrokerId(1);
const WAIT: Duration = Duration::from_secs(60);

/// Starts three brokers, each of which leads one partition of `orders`.
async fn start() -> Outcome<(EmbeddedCluster, Admin)> {
    let cluster = EmbeddedCluster::builder().brokers(3).start().await?;
    let admin = Admin::connect(cluster.bootstrap_servers().parse()?).await?;
    let topics = [NewTopic::new("orders", 3, 3)];
    for (_, created) in admin.create_topics(&topics, Default::default()).await? {
        created?;
    }
    Ok((cluster, admin))
}

/// Restarts [`BROKER`], which then leads nothing.
async fn restart(cluster: &mut EmbeddedCluster, admin: &Admin) -> Outcome {
    cluster.stop_broker(BROKER).await?;
    cluster.start_broker(BROKER).await?;

    let readiness = ReadinessCheck::new(BROKER, WAIT).run(admin, |_| {}).await?;
    assert_eq!(readiness, Readiness::Ready);
    assert_eq!(led_partitions(admin).await?, 0);
    Ok(())
}

/// The number of partitions that [`BROKER`] leads.
async fn led_partitions(admin: &Admin) -> Outcome<usize> {
    let view = leadership::read_view(admin, Default::default()).await?;
    Ok(view.cluster.leader_counts()[&BROKER])
}

#[rustfmt::skip]
async fn readme_example(servers: &str) -> Outcome {
    let admin = Admin::connect(servers.parse()?).await?;
    let options = ElectLeadersOptions::default();
    let outcomes = admin
        .elect_leaders(ElectionType::Preferred, ElectionScope::All, options)
        .await?;

    // With `ElectionScope::All`, the response omits partitions that need no election.
    for (partition, outcome) in &outcomes {
        match outcome {
            Ok(()) => println!("{partition}: elected"),
            Err(error) => println!("{partition}: {error}"),
        }
    }
    Ok(())
}

#[rustfmt::skip]
async fn node_security_example(path: &Path) -> Outcome<klamm_server::ServerNode> {
    let properties = klamm_client::properties::load(path)?;
    let (settings, warnings) = klamm_server::settings::ServerSettings::read_secured(&properties)?;
    for warning in warnings {
        eprintln!("{warning}");
    }

    let mut node = klamm_server::ServerNode::start_secured(settings).await?;
    node.ready().await?;
    Ok(node)
}

fn pages_below(dir: &Path) -> Outcome<Vec<PathBuf>> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            pages.extend(pages_below(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    Ok(pages)
}

#[test]
fn every_rust_block_of_the_user_docs_is_in_this_file() -> Outcome {
    let unindented = |code: &str| Vec::from_iter(code.lines().map(str::trim)).join("\n");
    let tested = unindented(include_str!("manual.rs"));
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut pages = pages_below(&root.join("docs"))?;
    pages.push(root.join("README.md"));

    for page in pages {
        for rest in fs::read_to_string(&page)?.split("```rust").skip(1) {
            let (block, _) = rest.split_once("```").ok_or("a block is not closed")?;
            assert!(
                tested.contains(&unindented(block)),
                "{page:?} has an untested block:{block}"
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_elects_preferred_leaders() -> Outcome {
    let (mut cluster, admin) = start().await?;
    restart(&mut cluster, &admin).await?;
    readme_example(&cluster.bootstrap_servers()).await?;
    assert_eq!(led_partitions(&admin).await?, 1);

    let partition = TopicPartition::new("orders", 0);
    let scope = ElectionScope::Partitions([partition.clone()].into());
    let result = admin.elect_leaders(ElectionType::Preferred, scope, Default::default());
    assert!(
        result
            .partition(&partition)
            .await
            .is_err_and(|error| error.is_election_not_needed())
    );
    assert!(
        result
            .all()
            .await
            .is_err_and(|error| error.is_election_not_needed())
    );
    assert_eq!(result.partitions().await?.len(), 1);
    assert_eq!(result.stop().len(), 1);
    Ok(cluster.stop().await?)
}

#[cfg(feature = "tls")]
#[tokio::test(flavor = "multi_thread")]
async fn client_file_connects_to_a_secured_cluster() -> Outcome {
    let cluster = EmbeddedCluster::builder()
        .brokers(1)
        .secure()
        .start()
        .await?;
    let path = cluster
        .client_config()
        .ok_or("a secured cluster has a client file")?;
    let properties = klamm_client::properties::load_client(&path)?;
    assert!(
        properties
            .get("security.protocol")
            .is_some_and(|entry| entry.value == "SASL_SSL")
    );

    let admin = klamm_client::ClientBuilder::from_file(path)?
        .admin()
        .await?;
    assert_eq!(led_partitions(&admin).await?, 0);
    Ok(cluster.stop().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_starts_from_its_properties_file() -> Outcome {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("server.properties");
    let write = |controller_port: u16| {
        let text = format!(
            "node.id=1\nprocess.roles=broker,controller\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{controller_port}\n\
             controller.quorum.bootstrap.servers=127.0.0.1:1\nlog.dirs={}/data",
            dir.path().display()
        );
        fs::write(&path, text)
    };

    // Formatting needs a fixed voter port, but the listener binds an ephemeral one.
    write(1)?;
    let format = format!(
        "format --config {} --standalone --random-cluster-id",
        path.display()
    );
    assert_eq!(klamm(&format).await.code, Some(0));
    write(0)?;

    let node = node_security_example(&path).await?;
    let admin = Admin::connect(node.broker_addresses()[0].to_string().parse()?).await?;
    assert_eq!(led_partitions(&admin).await?, 0);
    Ok(node.stop().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn toolkit_elects_checks_and_drains() -> Outcome {
    let (mut cluster, admin) = start().await?;
    restart(&mut cluster, &admin).await?;

    let mut election = Election::new(&admin, ElectionType::Preferred);
    assert!(
        election
            .elect(&WholeCluster, WaveOptions::default(), |_| {})
            .await?
    );
    assert_eq!(led_partitions(&admin).await?, 1);

    let mut options = CheckOptions::default();
    options.stop.insert(BROKER);
    options.wait = Some(WAIT);
    let outcome = Check::new(options).run(&admin, |_| {}).await?;
    assert!(outcome.passed);
    assert!(
        outcome
            .view
            .risks()
            .iter()
            .all(|risk| !risk.detail.is_empty())
    );
    outcome.view.maintenance_risks(|_topic| true);
    assert!(outcome.view.change_risks(&outcome.profiles).is_empty());

    let mut file = PlanFile::open(cluster.dir().join("drain-1.json"))?;
    let view = leadership::read_view(&admin, Default::default())
        .await?
        .for_moves();
    let mut drain = plan::drain(&view.cluster, &[BROKER].into(), &[].into(), file.plan())?;
    drain.begin_apply(&view.cluster)?;
    file.save(&drain)?;
    let mut executor = Executor::with_view(&admin, drain, view, std::time::Instant::now());
    executor.run(ExecuteOptions::default(), |_| {}).await?;
    assert!(executor.finish().is_complete(|_topic, _partition| true));
    assert_eq!(led_partitions(&admin).await?, 0);
    Ok(cluster.stop().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_plan_store_reads_a_file_that_was_missing() -> Outcome {
    let (cluster, admin) = start().await?;
    let path = cluster.dir().join("drain.json");
    let request = PlanRequest::Apply(path.clone());
    let mut store = PlanStore::default();
    assert!(matches!(store.open(&request), Err(StoreError::Missing(_))));

    let view = leadership::read_view(&admin, Default::default()).await?;
    let drain = plan::drain(&view.cluster, &[BROKER].into(), &[].into(), None)?;
    PlanFile::open(&path)?.save(&drain)?;

    store.open(&request)?;
    assert!(matches!(PlanFile::open(&path), Err(PlanFileError::Locked)));
    Ok(cluster.stop().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_run_drains_and_restores_with_a_default_file() -> Outcome {
    let (cluster, admin) = start().await?;
    let directory = cluster.dir().join("state");

    // A program can run each request in a task of its own.
    let run = |request| {
        let admin = admin.clone();
        let mut store = PlanStore::new(DrainFiles::new(directory.clone()));
        tokio::spawn(async move {
            let options = PlanOptions::default();
            let mut run = PlanRun::prepare(&admin, request, &mut store, options, |_| {}).await?;
            run.execute(|_| {}).await
        })
    };

    let drain = PlanRequest::Drain(DrainRequest::new([BROKER]));
    run(drain).await??.into_result()?;
    assert_eq!(led_partitions(&admin).await?, 0);
    assert_eq!(fs::read_dir(&directory)?.count(), 1);

    let restore = PlanRequest::Restore(DrainFile::Default([BROKER].into()));
    run(restore.clone()).await??.into_result()?;
    assert_eq!(led_partitions(&admin).await?, 1);
    assert_eq!(fs::read_dir(&directory)?.count(), 0);

    let repetition = run(restore).await??;
    assert!(repetition.is_success() && repetition.was_restored);
    Ok(cluster.stop().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn roll_restarts_every_broker() -> Outcome {
    let (cluster, admin) = start().await?;
    let mut file = RollFile::open(cluster.dir().join("roll.json"))?;
    let state = Arc::new(Mutex::new((cluster, Vec::new())));
    let restart = |node: &plan::RollNode| {
        let id = node.id;
        let state = Arc::clone(&state);
        async move {
            let (cluster, restarted) = &mut *state.lock().await;
            restarted.push(id);
            cluster
                .stop_broker(id)
                .await
                .map_err(|error| error.to_string())?;
            cluster
                .start_broker(id)
                .await
                .map_err(|error| error.to_string())
        }
    };

    let mut roll = Roll::plan(&admin, RollOptions::default(), |_topic| true, file.plan()).await?;
    roll.run(&mut file, restart, |_| {}).await?;

    let state = Arc::into_inner(state).ok_or("a restart is still running")?;
    let (cluster, mut restarted) = state.into_inner();
    restarted.sort();
    assert_eq!(restarted, [1, 2, 3].map(BrokerId));
    assert_eq!(led_partitions(&admin).await?, 1);
    Ok(cluster.stop().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_elects_a_replica_that_is_out_of_sync() -> Outcome {
    let (mut cluster, admin) = start().await?;
    for id in 1..=3 {
        cluster.stop_broker(BrokerId(id)).await?;
    }
    cluster.start_broker(BROKER).await?;
    drop(admin);
    let admin = Admin::connect(cluster.bootstrap_servers().parse()?).await?;

    let view = Recovery::read_view(&admin).await?;
    let journal = JournalFile::open(cluster.dir().join("recover.json"))?;
    let orders = |topic: &str, _partition| topic == "orders";
    let mut recovery = Recovery::plan(&admin, view, orders, Default::default(), journal).await?;
    recovery.run(WaveOptions::default(), |_| {}).await?;

    assert!(recovery.unplanned(orders).is_empty());
    for partition in recovery.partitions().values() {
        assert!(
            matches!(partition.outcome, RecoveryOutcome::Recovered(_)),
            "{partition:?}"
        );
    }
    assert_eq!(led_partitions(&admin).await?, 3);
    Ok(cluster.stop().await?)
}
