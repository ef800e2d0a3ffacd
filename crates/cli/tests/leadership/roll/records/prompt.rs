//! The prompt of a plain election.

use klamm_protocol::{ApiKey, ErrorCode};
use klamm_server::ClientFault;

use super::*;
use crate::support::{ENTER, Terminal};

const QUESTION: &str = "delete these records";

impl Case {
    /// Runs the election on a terminal, and returns the exit status and the output.
    async fn elect_on_terminal(&self, flags: &str, answer: Option<&str>) -> (Option<i32>, String) {
        let mut terminal =
            Terminal::start(&self.f.line(&format!("elect --all {flags}")), (400, 60));
        if let Some(answer) = answer {
            terminal.expect(QUESTION).await;
            terminal.press(&format!("{answer}{ENTER}")).await;
        }
        let (status, text) = terminal.end().await;
        (status.code(), text)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn election_asks_before_a_deletion() {
    let case = Case::new("elect", true).await;
    for (days, flags, answer, cause, status, records) in [
        (1, "", "n", SHORTER, 1, RECORDS),
        (7, "--pace", "", INCOMPLETE, 1, RECORDS),
        (7, "", "y", INCOMPLETE, 0, RECORDS - 2),
    ] {
        case.set_retention(days).await;
        let (code, text) = case.elect_on_terminal(flags, Some(answer)).await;
        assert!(text.contains(cause), "{text}");
        assert_eq!(
            (code, case.records().await),
            (Some(status), records),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn override_does_not_ask() {
    let case = Case::new("elect", true).await;
    case.f.run("elect --topic t --partition 0").await;
    let (code, text) = case.elect_on_terminal("--yes", None).await;
    assert_eq!(
        (code, case.f.counts().await),
        (Some(0), [0, 2, 0]),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn comparison_without_a_result_warns_and_elects() {
    let failure = ClientFault::FailRequests {
        api: ApiKey::LIST_OFFSETS,
        error: ErrorCode::KAFKA_STORAGE_ERROR,
        count: ClientFault::UNTIL_HEALED,
    };
    let delay = ClientFault::DelayResponses(Duration::from_secs(1));
    for (fault, warning) in [(failure, "not verified"), (delay, "took more than 2s")] {
        let mut case = Case::new("elect", true).await;
        case.set_retention(7).await;
        case.f
            .cluster
            .inject_client_fault(BrokerId(2), fault)
            .unwrap();

        let (code, text) = case.elect_on_terminal("", None).await;
        assert!(text.contains(warning), "{text}");
        assert_eq!(
            (code, case.f.counts().await),
            (Some(0), [0, 2, 0]),
            "{text}"
        );
    }
}
