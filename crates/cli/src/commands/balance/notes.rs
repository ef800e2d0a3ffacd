//! Tells the operator what a balance leaves undone or makes worse, before the prompt.

use klamm_plan::{Balance, SkewedTopic, Withheld};

use super::{BalanceArgs, Weight};
use crate::ui::command;
use crate::ui::duration::Shown;
use crate::ui::output::Output;
use crate::ui::table::{abridged, named_brokers, plural};

const MAX_NAMED_TOPICS: usize = 5;

pub(super) fn explain(balance: &Balance, args: &BalanceArgs, out: &Output) {
    warn_about_brokers(balance, out);
    warn_about_skew(&balance.skewed_topics, args, out);

    let has_moves = !balance.plan.moves().is_empty();
    if args.weight == Weight::Rate {
        let text = "--weight rate counts records and ignores their sizes, so it can make the bytes \
                    less even; --weight bytes evens those out";
        if has_moves {
            out.warn(text);
        } else {
            out.note(text);
        }
    }

    if let Some(withheld) = balance.withheld {
        note_withheld(withheld, has_moves, args, out);
    }
    for id in &balance.lagging {
        out.note(&format!(
            "broker {id} lags as a follower, so this balance avoids it as a leader; repeat this \
             command once it has caught up"
        ));
    }
    if let (Some(limit), 1..) = (args.max_moves, balance.omitted_moves) {
        let omitted = plural(balance.omitted_moves, "leader change");
        out.note(&format!(
            "--max-moves {limit} leaves out {omitted}. Two changes that swap leaders are made only \
             together"
        ));
    }
}

fn warn_about_brokers(balance: &Balance, out: &Output) {
    for rack in &balance.missing_racks {
        out.warn(&format!(
            "no live broker is in rack '{rack}', so only the other preferred racks are used"
        ));
    }

    for (id, obstacle) in &balance.waiting {
        out.warn(&format!(
            "{obstacle}, so this balance does not return its partitions to broker {id}, which \
             remains their preferred leader"
        ));
    }
    if !balance.waiting.is_empty() {
        let elect = command::planned("elect --all-topic-partitions --dry-run");
        out.talk("once the broker has recovered, preview their election:");
        out.commands(&[elect]);
    }

    if !balance.demoted.is_empty() {
        out.warn(&format!(
            "this balance replaces preferred leaders that cannot lead now ({}), so a later \
             election will not return those partitions; balance again after the recovery",
            named_brokers(&balance.demoted)
        ));
    }
}

fn warn_about_skew(topics: &[SkewedTopic], args: &BalanceArgs, out: &Output) {
    if topics.is_empty() {
        return;
    }

    let rises = topics
        .iter()
        .map(|topic| format!("{} ({} -> {})", topic.name, topic.before, topic.after));
    out.warn(&format!(
        "evening out the totals puts more of a topic's leaders on one broker: {}",
        abridged(rises, MAX_NAMED_TOPICS)
    ));
    out.talk("counts say nothing about load; to even out the traffic instead:");
    out.commands(&[balance_by_bytes(args)]);
}

/// Builds this run's command with `--weight bytes`.
fn balance_by_bytes(args: &BalanceArgs) -> String {
    let plan = args.plan.as_deref().map(command::operand);
    let plan = plan.as_deref().unwrap_or("balance.json");

    let mut words = vec![format!("balance --weight bytes --plan {plan}")];
    for id in &args.exclude_broker {
        words.push(format!("--exclude-broker {id}"));
    }
    for rack in &args.prefer_rack {
        words.push(command::flag("prefer-rack", rack));
    }
    words.extend(args.max_moves.map(|limit| format!("--max-moves {limit}")));

    let execution = &args.common.execution;
    words.extend(execution.dry_run.then(|| "--dry-run".to_owned()));
    execution.planned_command(words.join(" "))
}

fn note_withheld(withheld: Withheld, has_moves: bool, args: &BalanceArgs, out: &Output) {
    let result = if has_moves {
        "only the required changes are made"
    } else {
        "no leader is changed"
    };
    let reason = match withheld {
        Withheld::Waiting => {
            "some of the load has yet to return to its preferred leader; repeat this command after \
             that election, or with --exclude-broker for a broker that will not return"
                .to_owned()
        }
        Withheld::UnsteadyGain => format!(
            "the busiest broker's load would not fall by 10% in both halves of the sample. The \
             traffic varies, so try a longer sample, such as --sample {}",
            Shown(args.sample_duration().saturating_mul(6))
        ),
        _ => "the busiest broker's load would fall by less than 10%".to_owned(),
    };
    out.note(&format!("{result}, because {reason}"));
}
