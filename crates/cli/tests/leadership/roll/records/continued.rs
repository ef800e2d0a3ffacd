//! A roll that has stopped at broker 2 continues. That broker only follows, and has gaps.

use super::*;

async fn stopped_by(flags: &str, hook_status: u8) -> Case {
    let mut case = Case::new("roll 2 --plan @p --restart @hook --settle 0s", false).await;
    case.set_retention(7).await;

    let mut roll = start(&case.f.line(&format!("{} {flags} -y", case.command)));
    let request = case.f.request_of(&mut roll).await.unwrap();
    case.f.stop_node(request.node).await;
    case.f.start_node(request.node).await;
    request.exit(hook_status);

    let stopped = finish(roll).await;
    assert_eq!(stopped.code, Some(1), "{stopped}");
    case
}

#[tokio::test(flavor = "multi_thread")]
async fn narrow_gap_after_observed_restarts_only_warns() {
    let mut case = stopped_by("--verify false", 0).await;
    case.lengthen_segments().await;
    for flags in ["--strict", "--strict --again 2"] {
        case.keep(flags, 0, "narrow gap").await;
        assert!(!case.has_refusal());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wide_gap_after_observed_restarts_stops_even_a_forced_roll() {
    let mut case = stopped_by("--verify false", 0).await;
    for flags in ["", FORCE] {
        let refusal = case.keep(flags, 1, INCOMPLETE).await;
        assert!(!refusal.stderr.contains(FORCE), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn narrow_gap_after_an_unobserved_restart_stops_a_plain_roll() {
    // The next run repeats a failed restart, but not one that only lost its connection.
    for hook_status in [1, 255] {
        let mut case = stopped_by("", hook_status).await;
        case.lengthen_segments().await;
        case.keep("", 1, INCOMPLETE).await;
    }
}
