//! Broker 2 has a throttle rate, although nothing is being reassigned.

use klamm_client::leadership::plan::FindingKind;

use super::records::set_described;
use super::*;

const DYNAMIC_BROKER: i8 = 2;
const DYNAMIC_DEFAULT: i8 = 3;
const STATIC_BROKER: i8 = 4;

#[tokio::test(start_paused = true)]
async fn only_a_dynamic_rate_is_a_leftover_throttle() {
    for key in [
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ] {
        for (source, expected) in [
            (DYNAMIC_BROKER, 1),
            (DYNAMIC_DEFAULT, 1),
            (STATIC_BROKER, 0),
        ] {
            let cluster = healthy(&modern(), 1);
            set_described(&cluster, move |id, _| {
                Ok(Vec::from_iter((id == 2).then_some((key, "1000", source))))
            });

            let risks = view(&cluster).await.maintenance_risks(|_| true);
            let throttles = risks
                .iter()
                .filter(|risk| risk.finding.kind == FindingKind::IdleThrottle);
            assert_eq!(throttles.count(), expected, "{key} from source {source}");
        }
    }
}
