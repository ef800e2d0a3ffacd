//! Another tool restarts a dedicated controller between `roll --before` and `roll --after`.

use std::future::ready;

use klamm_client::leadership::{Roll, RollFile, RollOptions, RollPart};
use klamm_protocol::BrokerId;

use super::site::{Exit, Site};
use super::spec;
use crate::scenario::{ClusterSpec, NEW_SETTING};

fn with_dedicated_controllers() -> ClusterSpec {
    let mut spec = spec(3, 3, 3);
    spec.voter_count = 3;
    spec.is_combined = false;
    spec
}

fn active_controller(site: &Site) -> BrokerId {
    site.world.cluster().quorum.leader.unwrap()
}

async fn roll(site: &Site, part: RollPart, expect: &[&str]) -> Exit {
    site.execute(&format!("roll {part:?}"), u64::MAX, async |admin| {
        let mut options = RollOptions::default();
        options.part = part;
        options.expect = expect.iter().map(|item| item.parse().unwrap()).collect();

        let mut file = RollFile::open(site.file("roll.json"))?;
        let mut roll = Roll::plan(admin, options, |_| true, file.plan()).await?;
        Ok(roll.run(&mut file, |_| ready(Ok(())), drop).await?)
    })
    .await
}

#[test]
fn active_controller_fails_until_it_has_restarted() {
    for expect in [&[][..], &[NEW_SETTING.0]] {
        Site::run(0, with_dedicated_controllers(), async |site| {
            let id = active_controller(&site);
            roll(&site, RollPart::Before(id), expect).await.unwrap();

            let error = roll(&site, RollPart::After(id), expect).await.unwrap_err();
            let message = format!("controller {id} still runs its old process");
            assert!(error.to_string().contains(&message), "{error}");

            site.restart_broker(id, None).await;
            roll(&site, RollPart::After(id), expect).await.unwrap();
        });
    }
}

#[test]
fn restarted_controllers_pass_and_need_no_restart_in_a_repeated_play() {
    Site::run(0, with_dedicated_controllers(), async |site| {
        let voters = site.world.cluster().spec.voters();
        for restarts in [true, false] {
            for id in voters.clone().map(BrokerId) {
                roll(&site, RollPart::Before(id), &[]).await.unwrap();
                if restarts {
                    site.restart_broker(id, None).await;
                }
                roll(&site, RollPart::After(id), &[]).await.unwrap();
            }
        }
    });
}

#[test]
fn value_that_only_brokers_need_requires_no_restart_of_a_controller() {
    Site::run(0, with_dedicated_controllers(), async |site| {
        let id = active_controller(&site);
        let (key, value) = NEW_SETTING;
        let expect = format!("{key}={value}");
        roll(&site, RollPart::Before(id), &[&expect]).await.unwrap();
        roll(&site, RollPart::After(id), &[&expect]).await.unwrap();
    });
}
