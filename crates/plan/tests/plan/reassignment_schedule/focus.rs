//! The rounds that read only some partitions.

use super::*;

/// A run of 100 empty partitions with measured write rates, of which five are copied at once.
fn batched(target: &[i32]) -> Run {
    let mut run = Run::new(100, &[1, 2], 0);
    run.options.batch_size = NonZeroUsize::new(5);
    let mut run = run.to(target);
    assert_eq!(
        run.schedule.focus(&run.view),
        None,
        "no write rate is known"
    );

    run.observe(1);
    assert_eq!(run.start().len(), 5);
    run
}

#[test]
fn focus_has_the_running_and_the_next_copies() {
    let run = batched(&[1, 4]);
    let focus = run.schedule.focus(&run.view);
    assert_eq!(focus, Some((0..10).map(id).collect()));
}

#[test]
fn copies_that_await_their_hand_over_leave_the_focus() {
    let mut run = batched(&[4, 2]);
    run.complete_copies();
    let focus = run.schedule.focus(&run.view);
    assert_eq!(focus, Some((5..10).map(id).collect()));
}

#[test]
fn partition_that_was_not_read_does_not_start() {
    let mut run = batched(&[1, 4]);
    run.complete_copies();

    run.now += Duration::from_secs(1);
    let read = [id(50)].into();
    run.schedule.observe_focus(&run.view, run.now, read);
    assert_eq!(run.start().len(), 1);
    assert!(run.view.reassignments.contains_key(&id(50)));
    assert_eq!(run.schedule.open_count(), 95);
}
