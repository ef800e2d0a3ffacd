//! The sentences and commands for the steps against risks.

use std::collections::BTreeSet;

use klamm_plan::advice::Mitigation;
use klamm_plan::{BrokerId, Correction, Finding, View};

use super::goals::level_factors;
use super::{GENERATE, Remedy, add_replicas, min_isr, topic_flag};
use crate::ui::names::name_nodes;
use crate::ui::{command, saved_drains, unfinished};

pub(super) fn word(view: &View, mitigation: &Mitigation, nodes: &BTreeSet<BrokerId>) -> Remedy {
    let advice = match mitigation {
        Mitigation::InspectFollower(problem) => return inspect_follower(nodes, problem.as_ref()),
        Mitigation::PrepareRoll => return prepare_roll(view, nodes),
        Mitigation::FillBrokers => return fill(nodes),
        Mitigation::LevelFactors => return level(view),
        Mitigation::SpreadRacks => return spread_racks(),
        Mitigation::EvenOutDisks => return even_out_disks(nodes),
        Mitigation::RestoreDrain if !nodes.is_empty() => return restore(view, nodes),
        Mitigation::KeepDrained => return unfinished::keep_drained(nodes).into(),
        Mitigation::ContinueElsewhere => return unfinished::continue_elsewhere(nodes).into(),
        Mitigation::Correct(corrections) => return correct(corrections),
        Mitigation::Resume(instead_of) => resume(instead_of.as_ref()),
        Mitigation::LowerOffsetsFactor => {
            "in each broker's properties file, set offsets.topic.replication.factor to the number \
             of brokers, and restart the brokers one at a time. If brokers are missing, start them \
             instead"
        }
        Mitigation::LowerTransactionFactor => {
            "to allow transactions, set transaction.state.log.replication.factor to the number of \
             brokers in each broker's properties file, and transaction.state.log.min.isr to at \
             most that number. Restart the brokers one at a time. If brokers are missing, start \
             them instead"
        }
        Mitigation::FreeDiskSpace => {
            "enlarge the volume, or delete files outside the log directory, because a full disk \
             stops the broker. Never delete segment files. If the largest topic is compacted, \
             search the broker's logs for log cleaner errors. If it is not, and you can lose its \
             oldest records on every broker, lower its retention.ms or retention.bytes"
        }
        Mitigation::RenewCertificate => {
            "renew the certificate, because new connections fail once it has expired. Then reload \
             the key store or restart the brokers one at a time, because Kafka does not notice a \
             new file. Check the certificates of the other listeners too"
        }
        Mitigation::RestoreDrain => "restore that drain once the broker is ready",
        Mitigation::AwaitHealth => {
            "change leaders, throttles or min ISRs only once 'klamm check --strict --wait 10m' \
             passes. It then prints the commands"
        }
    };
    advice.to_owned().into()
}

fn restore(view: &View, drained: &BTreeSet<BrokerId>) -> Remedy {
    Remedy {
        advice: unfinished::restore(drained),
        commands: saved_drains::restore_commands(&view.cluster, drained),
    }
}

fn inspect_follower(nodes: &BTreeSet<BrokerId>, stop_problem: Option<&Finding>) -> Remedy {
    let mut advice = format!(
        "check the disks, network and load of {}. A drain will not help, because writes with \
         acks=all also wait for followers",
        name_nodes("broker", nodes)
    );
    if let Some(problem) = stop_problem {
        advice += &format!(". A graceful stop would, but is not safe now: {problem}");
    }
    advice.into()
}

fn prepare_roll(view: &View, nodes: &BTreeSet<BrokerId>) -> Remedy {
    let mut remedy = add_replicas(view, nodes);
    remedy.advice.insert_str(0, "before a roll, ");
    remedy
}

fn fill(nodes: &BTreeSet<BrokerId>) -> Remedy {
    let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    let generate = command::klamm(&format!("{GENERATE} --add-broker {}", ids.join(",")));

    Remedy {
        advice: "give each empty broker its share of the replicas, unless it is being retired"
            .into(),
        commands: vec![format!("{generate} > add-{}.json", ids.join("-"))],
    }
}

fn level(view: &View) -> Remedy {
    let levelling = level_factors(view, &Default::default(), "", |_| true);
    Remedy {
        advice: "generate a file with the topic's replication factor, and execute it".into(),
        commands: levelling.map(|remedy| remedy.commands).unwrap_or_default(),
    }
}

fn spread_racks() -> Remedy {
    rebalance(
        "once no broker is drained or being retired, generate a file that spreads each partition \
         over the racks, and execute it",
    )
}

fn even_out_disks(nodes: &BTreeSet<BrokerId>) -> Remedy {
    rebalance(&format!(
        "the other disks of {} have room, so generate a file that moves replicas there, and \
         execute it before the full disk stops the broker",
        name_nodes("broker", nodes)
    ))
}

fn rebalance(purpose: &str) -> Remedy {
    let generate = command::klamm(&format!("{GENERATE} --rebalance"));

    Remedy {
        advice: format!(
            "{purpose}. It also evens out the brokers' replicas, so add --exclude-topic for a \
             topic whose placement is deliberate"
        ),
        commands: vec![format!("{generate} > rebalance.json")],
    }
}

/// A command that would disturb unfinished work says so itself, because its alternative follows it.
fn correct(corrections: &[Correction]) -> Remedy {
    let advice = match corrections[0] {
        Correction::AlignRetention { .. } => "decide which retention is the intended one",
        Correction::Elect => "preview a preferred election, and then repeat it without --dry-run",
        Correction::Reorder => {
            "preview a balance, with --exclude-broker for brokers that are being retired or must \
             stay drained, and then replace --dry-run with --plan FILE. It undoes a placement by \
             load or by rack, which may be deliberate"
        }
        Correction::RemoveThrottle(..) => {
            "remove the throttle, unless it is intended or a reassignment is unfinished. It can \
             keep a restarted broker from catching up"
        }
        Correction::RaiseMinIsr(..) => {
            "raise the min ISR while all replicas are in sync, unless the lower one is intended or \
             a reassignment is unfinished"
        }
        Correction::AddReplicas(..) => {
            "plan more replicas, which may need another broker, unless the lower min ISR is \
             intended. With the default one, a restart would block writes to these topics"
        }
        Correction::StoreMinIsr(_) => {
            "before you finalize the upgrade, store the brokers' min ISR as the cluster's default"
        }
        Correction::FinishRoll => {
            "continue or revert the unfinished roll. If there is none, correct the nodes that \
             differ, and roll them with --expect"
        }
        Correction::Finalize => {
            "once all controllers are upgraded too, and you will not downgrade, follow \
             docs/guides/upgrading-kafka.md. Finalizing cannot be undone"
        }
        Correction::ReviewOverride => {
            "update the file to the dynamic value, unless another step corrects that setting. If \
             the file's value is the intended one, change the dynamic value with kafka-configs.sh \
             instead"
        }
        _ => "see \"Risks\" in docs/reference/klamm-check.md",
    };

    // Several corrections can share a command.
    let mut commands = Vec::new();
    for command in corrections.iter().filter_map(command_for) {
        if !commands.contains(&command) {
            commands.push(command);
        }
    }
    Remedy {
        advice: advice.to_owned(),
        commands,
    }
}

/// The commands for leadership are dry runs, because a broker that is about to stop, or that fails
/// as a leader, looks healthy while it only follows.
fn command_for(correction: &Correction) -> Option<String> {
    Some(match correction {
        Correction::Elect => command::planned("elect --all --dry-run"),
        Correction::Reorder => command::planned("balance --dry-run"),
        Correction::RemoveThrottle(..) => {
            command::for_all_topics("reassignments --clear-throttles")
        }
        Correction::RaiseMinIsr(topic, value) => min_isr::set(&topic_flag(topic), *value),
        Correction::StoreMinIsr(value) => min_isr::set("--broker-defaults", *value),
        Correction::AddReplicas(topic, factor) => command::klamm(&format!(
            "{GENERATE} --replication-factor {factor} {}",
            topic_flag(topic)
        )),
        // Only the operator knows which release or value is the intended one.
        _ => return None,
    })
}

fn resume(instead_of: Option<&Correction>) -> &'static str {
    match instead_of {
        Some(Correction::Elect) => {
            "or a command has refused this broker, repeat that command with its file instead"
        }
        Some(Correction::Reorder) => "repeat its command, and do not balance",
        Some(Correction::RemoveThrottle(..)) => {
            "finish it first. An interrupted reassignment leaves such a throttle, and may have run \
             on another host"
        }
        Some(Correction::RaiseMinIsr(..)) => {
            "finish it first. A repeated reassignments --execute restores the original min ISR"
        }
        Some(_) => "continue or revert it first",
        None => "continue it first, as the same user on the same host",
    }
}
