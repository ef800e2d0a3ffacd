//! Elects the preferred leader of every partition of a cluster.
//!
//! ```console
//! $ cargo run --example elect_preferred -- localhost:9092
//! ```

#![allow(clippy::print_stdout, reason = "an example program")]

use klamm_client::{Admin, ElectLeadersOptions, ElectionScope, ElectionType};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1);
    let servers = servers.ok_or("usage: elect_preferred HOST:PORT[,HOST:PORT...]")?;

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
    println!("{} partitions needed an election", outcomes.len());
    if outcomes.values().any(Result::is_err) {
        return Err("some elections failed".into());
    }
    Ok(())
}
