//! The sentences and commands for the steps that `klamm-plan` chooses. Nothing is decided here.
//!
//! A step reads: its condition, its action, any explanation, and what it can lose. All of them can
//! be read in `tests/snapshots/advice.txt`.

use std::collections::{BTreeMap, BTreeSet};

use klamm_plan::advice::{Action, Condition, Link, Loss, Place, Shutdown, Step, Suspect};
use klamm_plan::{BrokerId, Finding, PartitionId, View};

use super::subject::Subject;
use super::{Remedy, add_replicas, min_isr, replace_brokers, risks, topic_flag};
use crate::ui::command;
use crate::ui::escape::quoted;
use crate::ui::names::name_nodes;
use crate::ui::unfinished;

/// The number of transfers that one step has. The next check prints the remaining ones.
const MAX_TRANSFERS: usize = 5;

const IF_START_FAILS: &str = "If a start fails, read the log, and check free disk space and memory";

/// Kafka's dump tool takes one list of files, and silently ignores any further argument.
const ALL_SEGMENTS: &str = r#"--files "$(ls *.log | paste -sd, -)""#;

/// Where a step is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Context {
    /// In a report, below the preceding steps and above the reference to the guide.
    List,
    /// By itself, in JSON, so that it needs its whole condition.
    Alone,
}

pub(super) fn word(view: &View, step: &Step, context: Context) -> Remedy {
    let (opening, subject) = opening(step, context);
    let Remedy { advice, commands } = action(view, step, &subject);

    let period = if advice.ends_with(':') { "" } else { "." };
    let mut advice = format!("{opening}{advice}{period}");
    advice[..1].make_ascii_uppercase();
    if let Some(loss) = step.action.loss() {
        advice.extend([" ", warning(loss)]);
    }
    Remedy { advice, commands }
}

/// Returns the clause for the condition, and how the rest of the sentence refers to the nodes.
fn opening(step: &Step, context: Context) -> (String, Subject) {
    let role = match step.action {
        Action::StartVoter
        | Action::RestoreVoters
        | Action::ReplaceVoter
        | Action::Repair(Suspect::Voter | Suspect::VoterAddress) => "controller",
        Action::StartQuorum { .. } => "node",
        _ => "broker",
    };
    let name = name_nodes(role, &step.nodes);
    let Some(condition) = step.condition else {
        return (String::new(), Subject::Named(name));
    };

    if step.place == Place::Continuation && context == Context::List {
        return ("then ".to_owned(), Subject::Pronoun);
    }

    let is_plural = step.nodes.len() > 1;
    let node = match is_plural {
        true => format!("any of {name}"),
        false => name.clone(),
    };
    let about_node = |clause: &str| (format!("if {node} {clause}, "), Subject::Pronoun);
    let general = |clause: &str| (format!("{clause}, "), Subject::Named(name.clone()));

    match condition {
        Condition::Exited => about_node("is not running"),
        // That action names the guard itself.
        Condition::RunningUnguarded if step.action == Action::KillFenced => {
            // The preceding step has started a new one.
            let process = match context {
                Context::List if !is_plural => "its old process".to_owned(),
                _ => format!("the old process of {node}"),
            };
            (format!("if {process} still runs, "), Subject::Pronoun)
        }
        Condition::RunningUnguarded if context == Context::Alone => {
            about_node("was already running, and klamm guard has not paused it")
        }
        Condition::Running | Condition::RunningUnguarded => about_node("was already running"),
        Condition::MayHaveLostData => about_node("lost power or has a damaged disk"),
        Condition::Intact => about_node("had no power loss or disk damage"),
        Condition::CannotStart => about_node("cannot be brought back"),
        Condition::Lost if is_plural => general(&format!("if {name} are all lost for good")),
        Condition::Lost => about_node("is lost for good"),
        Condition::DiskReplaced => about_node("has a new disk"),
        Condition::Upgraded => about_node("was just upgraded"),
        Condition::FailsApplications => about_node("is unreachable for applications too"),
        Condition::FailsLocally => {
            about_node("is below max.connections, and does not respond even on its own host")
        }
        Condition::NoFetcherErrors => about_node("has no such errors"),
        Condition::RestartRepairs => about_node("is running, and its repair needs a restart"),
        Condition::HostAtFault => {
            about_node("has a bad disk or host, and the others can take its load")
        }
        Condition::WritesCannotWait => general("if writes cannot wait"),
        Condition::Interrupted => general("if a roll or a reassignment is unfinished"),
        Condition::Drained => general("if a broker was drained"),
        Condition::NoMaintenance => general("if neither is the case"),
        Condition::OneControllerFailed => {
            general("if only one of three or more controllers has failed")
        }
        Condition::Persists => general("if that does not help soon"),
        Condition::NotCreatingPartitions => general("unless many partitions were just created"),
        Condition::OtherTopicsMatter => general("if every topic must stay available"),
        Condition::UncleanElectionEnabled => {
            general("if unclean.leader.election.enable is true for an offline topic")
        }
        // This is rarely false, so it follows the action.
        Condition::NotUnderRepair => {
            let subject = if is_plural { "they are" } else { "it is" };
            let exception = format!("unless {subject} stopped for an ongoing repair");
            (
                String::new(),
                Subject::Named(format!("{name}, {exception}")),
            )
        }
    }
}

fn action(view: &View, step: &Step, node: &Subject) -> Remedy {
    let advice = match &step.action {
        Action::Replace(replacement) => return replace_brokers(&step.nodes, replacement),
        Action::Mitigate(mitigation) => return risks::word(view, mitigation, &step.nodes),
        Action::LowerMinIsr(changes) => return min_isr::lower(changes),
        Action::RestoreMinIsr(changes) => return min_isr::restore(changes),
        Action::AddReplicas if !step.nodes.is_empty() => return add_replicas(view, &step.nodes),
        Action::AddReplicas => {
            "add replicas, or lower min.insync.replicas. --exclude-topic accepts the problem".into()
        }
        Action::StartQuorum {
            addresses,
            is_gradual,
        } => start_quorum(step, addresses.as_deref(), *is_gradual),
        Action::AwaitFailover => {
            "check again after a minute. The brokers can take that long to find the new active one"
                .into()
        }
        Action::StartVoter => format!("start {node} on its own directory. {IF_START_FAILS}"),
        Action::RestoreVoters => format!("bring {node} back first. A health check has the steps"),
        Action::ReplaceVoter => format!(
            "make {node} a voter again. First make sure that its properties file advertises a host \
             and a port for each controller listener, or quorum add fails after the removal. Run \
             these commands on its host, once klamm quorum status shows it as a caught-up observer"
        ),
        Action::Start => format!("start {node}. {IF_START_FAILS}"),
        Action::StartReplica => format!(
            "start {node}, or repair it if it runs, and wait until klamm check shows the state \
             \"responding\". The other replicas may lack records"
        ),
        Action::AwaitFencing => format!(
            "leave {node} stopped until klamm check shows the state \"down\", usually within 20 s. \
             It is the last in-sync replica of some partitions, so a start can lose records"
        ),
        Action::DisableUncleanElection => {
            "set it to false. Otherwise the first broker to return wins, even if it lacks records"
                .into()
        }
        Action::StopLastLeader => format!(
            "stop {node} now. Otherwise Kafka elects it, and the other replicas delete the records \
             that it has lost"
        ),
        Action::CopyLogs(brokers) => format!(
            "back up the directories of the offline partitions on {} before any start. Kafka will elect the damaged \
             replicas, and the others then delete the records that those have lost",
            name_nodes("broker", brokers)
        ),
        Action::Recover if step.condition == Some(Condition::MayHaveLostData) => format!(
            "do not start or restart {node} until its replicated partitions have new leaders: \
             Kafka would elect it, even if it has lost records. Back up its partition directories, \
             and elect the best running replicas"
        ),
        Action::CompareLogs => format!(
            "do not start or restart {node} yet: Kafka would elect it, even if it has lost \
             records. With a min ISR of 1, the running replicas may lack even more. Back up the \
             offline partitions on all their brokers. Dump its log in each partition's directory, \
             with commas between the files, and stop reading at any \"isvalid: false\", \
             \"invalid bytes\" or exception after its recovery point. Compare the last valid \
             batch with the dry run: the later partitionLeaderEpoch is better, then the higher \
             lastOffset + 1"
        ),
        Action::RecoverUnlessBehind => format!(
            "recover every offline partition except those where {node} has the better log. Without \
             such a partition, omit --topic and --partition"
        ),
        Action::Recover => "elect the best running replicas".into(),
        Action::PreviewRecovery => "see which replicas could bring the partitions back".into(),
        Action::Drain => format!("move leadership off {node}"),
        Action::MoveCoordinators(_) => "let other replicas load these groups".into(),
        Action::BypassLinks(_) => {
            "move the stalled partitions to other leaders. This also bypasses a corrupt record"
                .into()
        }
        Action::StopIfSafe(shutdown) => stop_if_safe(step, node, *shutdown),
        Action::StopLeader => format!(
            "stop {node} gracefully, and leave it stopped until it is repaired. A running member of \
             the ISR or ELR then takes each of its partitions. A drain cannot do that, and check \
             --stop refuses only because it does not count the ELR"
        ),
        Action::RestartLastReplica => format!("restart {node} gracefully"),
        Action::KillFenced => format!(
            "{node} is cut off from the controller, and loses acks=1 writes. Kill it with SIGKILL, \
             unless klamm guard has paused it"
        ),
        Action::Repair(suspect) => repair(node, *suspect),
        Action::RepairRunning(suspect, problem) => repair(node, *suspect) + &keep_running(problem),
        Action::RepairLeading(suspect) => format!(
            "{}. Do not drain or stop it while it accepts writes: some partitions that it leads \
             need it for their min ISR",
            repair(node, *suspect)
        ),
        Action::RepairLinks(links) => repair_links(links),
        Action::RepairSuccessor(id) => format!(
            "search the logs of broker {id} and of the node to stop for the failed request, and \
             correct its cause"
        ),
        Action::Wait => format!("wait for {node} to catch up"),
        Action::ListReassignments => "see what the reassignments wait for".into(),
        Action::WatchReassignments => "check that the reassignments make progress".into(),
        Action::ContinueReassignment => continue_reassignment(&step.nodes),
        Action::CancelReassignments => "cancel the stuck reassignments".into(),
        Action::StopFewerNodes => "stop fewer nodes together, or one at a time".into(),
        Action::AddVoters => {
            "add controllers first. With fewer than three, no leader can change while one is stopped"
                .into()
        }
        Action::CheckAllTopics => {
            "follow a complete check instead of the stop or restart below. This one left out \
             topics or their min ISRs"
                .into()
        }
        Action::UseCommonListener => {
            "connect to a listener that every broker has. If applications still use this one, \
             restore it in listeners and advertised.listeners"
                .into()
        }
        Action::AllowDescribeQuorum => {
            "allow DescribeQuorum, or stop only nodes that report process.roles=broker".into()
        }
        Action::AllowDescribeTopics => {
            "grant DESCRIBE and DESCRIBE_CONFIGS on the topics, or skip them with --exclude-topic"
                .into()
        }
    };

    with_commands(view, advice, step)
}

fn with_commands(view: &View, mut advice: String, step: &Step) -> Remedy {
    if let Some(command) = recovery(&step.action, "recover") {
        let dump = (step.action == Action::CompareLogs)
            .then(|| command::kafka("kafka-dump-log.sh", ALL_SEGMENTS));
        let commands = dump.into_iter().chain([command]).collect();
        return Remedy { advice, commands };
    }

    let own_args = match (&step.action, step.nodes.first()) {
        (Action::Drain, Some(id)) => vec![format!("drain {id}")],
        (Action::StopIfSafe(_), Some(id)) => vec![format!("check --stop {id}")],
        (Action::ReplaceVoter, Some(id)) => vec![
            format!("quorum remove {id}"),
            "quorum add --config NODE_PROPERTIES_FILE --wait 5m".to_owned(),
        ],
        _ => Vec::new(),
    };
    if !own_args.is_empty() && step.nodes.len() > 1 {
        advice += ". Handle one node at a time, with its id in the command";
    }

    let commands = match &step.action {
        Action::RestoreVoters => vec![command::klamm("check")],
        // In ZooKeeper mode, only a strict check reads the min ISRs.
        Action::CheckAllTopics if view.uses_zookeeper => {
            vec![command::for_all_topics("check --strict")]
        }
        Action::CheckAllTopics => vec![command::for_all_topics("check")],
        Action::WatchReassignments => vec![command::klamm("reassignments --wait 1m")],
        Action::Wait => vec![command::klamm("check --wait 2m")],
        Action::ListReassignments => vec![command::klamm("reassignments")],
        Action::CancelReassignments => vec![command::klamm("reassignments --cancel --stuck")],
        Action::MoveCoordinators(moves) => transfers(moves, command::klamm),
        Action::BypassLinks(moves) => transfers(moves, command::planned),
        _ => own_args.iter().map(|args| command::klamm(args)).collect(),
    };
    Remedy { advice, commands }
}

/// Returns the command of an action that runs `recover`. `args` begin with that subcommand.
pub(super) fn recovery(action: &Action, args: &str) -> Option<String> {
    let flags = match action {
        Action::Recover => "",
        Action::RecoverUnlessBehind => " --topic TOPIC --partition LIST",
        Action::CompareLogs | Action::PreviewRecovery => " --dry-run",
        _ => return None,
    };
    Some(command::klamm(&format!("{args}{flags}")))
}

fn warning(loss: Loss) -> &'static str {
    match loss {
        Loss::UnreplicatedWrites => "This can lose the acks=1 writes that its followers lack.",
        Loss::Availability => {
            "Some partitions are unavailable until it returns, and the others can lose their latest \
             acks=1 writes. First make sure that unclean.leader.election.enable is false, or \
             committed records are lost too."
        }
        Loss::OfflineRecords => "This loses the records that no running replica has.",
        Loss::Durability => {
            "Another failure can then lose acknowledged records, and Kafka forgets which stopped \
             replicas it could elect cleanly."
        }
        Loss::NewReplicas => "This deletes their new replicas, and keeps the original ones.",
    }
}

fn start_quorum(step: &Step, addresses: Option<&str>, is_gradual: bool) -> String {
    let mut text = "start the controllers that are down, on their own directories".to_owned();
    if !step.nodes.is_empty() {
        let nodes = name_nodes("node", &step.nodes);
        text += &format!(". They may include {nodes}, which klamm cannot reach");
    }
    if is_gradual {
        text += ". Start one at a time, and check again after each. Begin with the nodes that did \
                 not lose power, because Kafka can elect a broker that has lost records";
    }
    if let Some(addresses) = addresses {
        text += &format!(". The controllers are {}", addresses.replace(',', ", "));
    }
    text + ". Do not restart the running brokers"
}

fn continue_reassignment(drained: &BTreeSet<BrokerId>) -> String {
    let text = "repeat the reassignment's --execute command, unless it is still running. It \
                finishes the partitions, and restores the throttles and min ISRs. For a \
                reassignment that was cancelled, repeat --cancel instead";
    text.to_owned() + &unfinished::drain_caution(drained)
}

fn stop_if_safe(step: &Step, node: &Subject, shutdown: Shutdown) -> String {
    // A passed check for one broker must not read as the approval of all.
    let (scope, node) = match node {
        Subject::Named(name) if step.nodes.len() > 1 => {
            (format!(" for one of {name}"), &Subject::Pronoun)
        }
        _ => (String::new(), node),
    };

    let shutdown = match shutdown {
        Shutdown::Kill => format!("kill {node} with SIGKILL"),
        Shutdown::Stop => format!("stop {node} gracefully"),
        Shutdown::Restart => format!("restart {node} gracefully"),
    };
    format!("run this check{scope}. Only if it passes, {shutdown}")
}

fn keep_running(problem: &Finding) -> String {
    let waiver = match problem.partition {
        Some(_) => ". To accept an outage of that topic, check again with --exclude-topic",
        None => "",
    };
    format!(". Do not stop it, because {problem}{waiver}")
}

fn repair(node: &Subject, suspect: Suspect) -> String {
    let log = node.own("log");
    let host = node.own("host, disks or controller connection");

    match suspect {
        Suspect::Quorum => {
            "read the controllers' logs, and check their disks and the network to them".into()
        }
        Suspect::MetadataLog => {
            "do not restart the running brokers: they may be unable to rejoin. Read the Raft \
             errors in their logs. If the controllers started on empty or wrong disks, restore \
             their original metadata directories"
                .into()
        }
        Suspect::ZooKeeper => {
            "check that a majority of the ZooKeeper servers runs, and read controller.log on the \
             brokers. Do not restart the running brokers"
                .into()
        }
        Suspect::Voter => format!("check {}", node.own("disk and network")),
        Suspect::VoterAddress => format!(
            "correct {}, or the DNS record or firewall that blocks that address",
            node.own("controller listener in listeners and advertised.listeners")
        ),
        Suspect::Host => format!("repair {host}"),
        Suspect::LastReplica => {
            format!("repair {host}. Avoid killing it: it may be the last in-sync replica")
        }
        Suspect::Transition => format!(
            "read {log}. Let a log recovery or a shutdown finish. Otherwise repair its disks or \
             its network"
        ),
        Suspect::Fencing => format!(
            "read {log}. Let a log recovery finish. Otherwise see whether the controller's log \
             reports a hung broker"
        ),
        Suspect::Replication => format!(
            "repair {}",
            node.own("inter-broker listener, advertised.listeners, credentials, network or disks")
        ),
        Suspect::Fetchers => format!(
            "search {log} for ReplicaFetcher errors. Repair what they show: the network to the \
             leaders' inter-broker listeners, a password, a certificate or an ACL"
        ),
        Suspect::IsrUpdates => format!(
            "search {log}, and the controller's, for AlterPartition errors. Repair the connection \
             between them"
        ),
        Suspect::Address => format!(
            "correct {}, or the DNS record, firewall, proxy or max.connections.per.ip that blocks \
             that address",
            node.own("advertised.listeners")
        ),
        Suspect::ConnectionLimit => format!(
            "check whether {} has reached max.connections, and any proxy or firewall in front of it",
            node.own("listener")
        ),
        Suspect::Tls => format!(
            "correct {}. Other brokers pass the same handshake",
            node.own("certificate or TLS settings")
        ),
        Suspect::LogDir => format!("repair {}", node.own("failed disk")),
        Suspect::Load => format!("check {}", node.own("disks, network and load")),
        Suspect::Throttle => {
            "raise leader.replication.throttled.rate and follower.replication.throttled.rate. If \
             they are already high enough, delete both, because a throttle can hide a stalled link"
                .into()
        }
        Suspect::ProtocolVersion => format!(
            "set {} to that of the other brokers",
            node.own("inter.broker.protocol.version")
        ),
        Suspect::Partitions => {
            format!("search {log} for errors about these partitions, and correct their cause")
        }
        Suspect::Groups => format!("search {log} for \"Failed to load\", and correct its cause"),
    }
}

fn repair_links(links: &BTreeSet<Link>) -> String {
    let errors = "for ReplicaFetcher errors";
    let search = match Vec::from_iter(links)[..] {
        [(leader, Some(follower))] => {
            format!("the log of broker {follower} {errors} with leaderId={leader}")
        }
        [(leader, None)] => format!("the followers' logs {errors} with leaderId={leader}"),
        _ => format!("one follower's log {errors}, because the links may share one fault"),
    };

    format!(
        "search {search}. Repair what they show: the network, the inter-broker listener, a \
         password, a certificate, or the brokers' ACL for CLUSTER_ACTION. Without such errors, \
         check the disks at both ends"
    )
}

fn transfers(moves: &BTreeMap<PartitionId, BrokerId>, build: fn(&str) -> String) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for ((topic, index), to) in moves {
        let indexes = groups.entry((topic, to)).or_default();
        indexes.push(index.to_string());
    }

    let mut commands = Vec::new();
    for ((topic, to), indexes) in groups.into_iter().take(MAX_TRANSFERS) {
        let file = format!("transfer-{topic}-{}-to-{to}.json", indexes[0]);
        commands.push(build(&format!(
            "transfer {} --partition {} --to {to} --plan {}",
            topic_flag(topic),
            indexes.join(","),
            quoted(&file)
        )));
    }
    commands
}
