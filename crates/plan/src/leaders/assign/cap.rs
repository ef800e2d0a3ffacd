//! Caps the number of leader changes in a balance by counts.

use std::collections::BTreeMap;

use super::Problem;

/// Reduces the ideal leader assignment, `optimum`, to at most `limit` leader changes.
///
/// Mandatory changes have priority. A change is mandatory if the current leader is not allowed to
/// keep the partition. The other changes are ranked by the difference in leader count between the
/// old and the new leader, largest first.
pub(super) fn truncate(problem: &Problem<'_>, optimum: &[usize], limit: usize) -> Vec<usize> {
    let mut leaders = problem.current_leaders();
    let changed = (0..leaders.len()).filter(|&item| leaders[item] != optimum[item]);
    if changed.clone().count() <= limit {
        return optimum.to_vec();
    }

    let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for item in changed {
        groups
            .entry((problem.must_move(item), leaders[item], optimum[item]))
            .or_default()
            .push(item);
    }
    let mut counts = vec![0_i64; problem.brokers.len()];
    for &broker in &leaders {
        counts[broker] += 1;
    }

    // Half of a swap makes the balance worse, so such changes are held back until they pay off.
    let mut held_back = Vec::new();
    let mut loss = 0;
    for _ in 0..limit {
        let (&(is_mandatory, from, to), items) = groups
            .iter_mut()
            .filter(|(_, items)| !items.is_empty())
            .max_by_key(|&(&(is_mandatory, from, to), _)| (is_mandatory, counts[from] - counts[to]))
            .expect("there are more changes than the limit");
        held_back.extend(items.pop());
        loss += counts[to] + 1 - counts[from];
        counts[from] -= 1;
        counts[to] += 1;

        if is_mandatory || loss <= 0 {
            for item in held_back.drain(..) {
                leaders[item] = optimum[item];
            }
            loss = 0;
        }
    }
    leaders
}
