//! All nodes have the same metadata, with every acknowledged change in order.

use super::{Fault, History};

pub(super) fn check(history: &History, faults: &mut Vec<Fault>) {
    let Some((&first, list)) = history.changes.lists.first_key_value() else {
        return;
    };
    for (&node, other) in &history.changes.lists {
        if other != list {
            faults.push(Fault::MetadataDiverged(first, node));
        }
    }
    for acked in &history.changes.acked {
        let mut previous = 0;
        for entry in acked {
            match list.iter().position(|listed| listed == entry) {
                None => faults.push(Fault::ChangeLost(entry.clone())),
                Some(index) if index < previous => {
                    faults.push(Fault::ChangeReordered(entry.clone()))
                }
                Some(index) => previous = index,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{faults, valid_history};
    use super::*;

    #[test]
    fn lost_reordered_and_diverged_changes_are_reported() {
        let entries = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        for (lists, expected) in [
            (["axb", "axb"], None),
            (["xb", "xb"], Some(Fault::ChangeLost("a".into()))),
            (["ba", "ba"], Some(Fault::ChangeReordered("b".into()))),
            (["ab", "axb"], Some(Fault::MetadataDiverged(1, 2))),
        ] {
            let mut history = valid_history();
            history.changes.acked = vec![entries("ab")];
            history.changes.lists = (1..).zip(lists.map(entries)).collect();
            assert_eq!(faults(&history), Vec::from_iter(expected));
        }
    }
}
