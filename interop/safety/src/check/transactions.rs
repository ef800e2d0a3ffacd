//! The invariants of transactions, group offsets, compaction and retention.

use std::collections::BTreeMap;

use super::Fault;
use crate::transactions::{Entry, Observations, Outcome, TABLE, Transaction, plain_commit_topic};

pub(super) fn check(observed: &Observations, faults: &mut Vec<Fault>) {
    for (replica, [ledger, table, window]) in observed.replicas.iter().enumerate() {
        let mut report =
            |what: String| faults.push(Fault::Other(format!("replica {replica}: {what}")));
        if !ledger.starts_with(&observed.consumed) || *ledger != observed.replicas[0][0] {
            report("the ledger differs from what was consumed or from replica 0".into());
        }
        if window.is_empty() {
            report("retention deleted every record".into());
        }
        for (application, transactions) in (0..).zip(&observed.transactions) {
            let mut report = |what: String| report(format!("application {application}: {what}"));
            let own = |entries: &[Entry]| {
                Vec::from_iter(
                    entries
                        .iter()
                        .copied()
                        .filter(|it| it.application == application),
                )
            };
            let committed = Vec::from_iter(own(ledger).iter().filter_map(|it| it.number));
            check_outcomes(transactions, &committed, &mut report);
            check_offsets(transactions, &committed, &mut report);
            let written = Vec::from_iter(
                committed
                    .iter()
                    .map(|number| Entry::new(TABLE, application, *number)),
            );
            let table = own(table);
            if latest(&table) != latest(&written) || table.iter().any(|it| !written.contains(it)) {
                report("the compacted topic differs from the ledger".into());
            }
            if !own(ledger).ends_with(&own(window)) {
                report("the topic with retention is not a suffix of the ledger".into());
            }
        }
    }
}

fn latest(entries: &[Entry]) -> BTreeMap<u8, Option<i64>> {
    let mut latest = BTreeMap::new();
    latest.extend(entries.iter().map(|entry| (entry.key, entry.number)));
    latest
}

fn check_outcomes(
    transactions: &[Transaction],
    committed: &[i64],
    report: &mut impl FnMut(String),
) {
    if !committed.is_sorted_by(|a, b| a < b) {
        report("transactions are duplicated or reordered".into());
    }
    for (number, transaction) in (0..).zip(transactions) {
        match (transaction.outcome, committed.contains(&number)) {
            (Outcome::Committed, false) => {
                report(format!("committed transaction {number} is lost"))
            }
            (Outcome::Aborted, true) => report(format!("aborted transaction {number} is visible")),
            _ => {}
        }
    }
}

fn check_offsets(transactions: &[Transaction], committed: &[i64], report: &mut impl FnMut(String)) {
    let mut expected = [-1; 3];
    for (position, transaction) in transactions.iter().enumerate() {
        let number = position as i64;
        if transaction.has_plain_commit {
            expected[plain_commit_topic(position)] = number;
        }
        // An unacknowledged plain commit may have raised an offset.
        if let Some(fetched) = transaction.fetched
            && (fetched[0] != expected[0] || fetched[1] < expected[1] || fetched[2] < expected[2])
        {
            report(format!(
                "fetched offsets {fetched:?} before transaction {number}, expected {expected:?}"
            ));
        }
        if committed.contains(&number) {
            expected[0] = number;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults_after(corrupt: fn(&mut Observations)) -> String {
        let transaction = |outcome, fetched| Transaction {
            outcome,
            has_plain_commit: true,
            fetched: Some(fetched),
        };
        let [first, last] = [0, 3].map(|number| Entry::new(TABLE, 0, number));
        let mut observed = Observations {
            transactions: vec![vec![
                transaction(Outcome::Committed, [-1, 0, -1]),
                transaction(Outcome::Aborted, [0, 0, 1]),
                transaction(Outcome::Unknown, [0, 2, 1]),
                transaction(Outcome::Unknown, [0, 2, 3]),
            ]],
            consumed: vec![first],
            replicas: vec![[vec![first, last], vec![last], vec![last]]],
        };
        corrupt(&mut observed);
        let mut faults = Vec::new();
        check(&observed, &mut faults);
        faults.iter().map(Fault::to_string).collect()
    }

    #[test]
    fn every_kind_of_violation_is_reported() {
        assert_eq!(faults_after(|_| {}), "");
        let expect = |text, corrupt| assert!(faults_after(corrupt).contains(text), "{text}");
        expect("is lost", |it| {
            it.transactions[0][1].outcome = Outcome::Committed
        });
        expect("is visible", |it| {
            it.transactions[0][0].outcome = Outcome::Aborted
        });
        expect("duplicated", |it| it.replicas[0][0].extend_from_within(1..));
        expect("was consumed", |it| it.consumed[0].number = Some(1));
        expect("compacted topic", |it| {
            it.replicas[0][1][0].number = Some(0)
        });
        expect("not a suffix", |it| it.replicas[0][2][0].number = Some(0));
        expect("every record", |it| it.replicas[0][2].clear());
        expect("fetched offsets", |it| {
            it.transactions[0][2].fetched = Some([1, 2, 1])
        });
        expect("fetched offsets", |it| {
            it.transactions[0][2].fetched = Some([0, 2, -1])
        });
    }
}
