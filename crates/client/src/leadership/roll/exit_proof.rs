//! Proves that a node's process has ended.

mod broker;
mod controller;
mod probe;

use std::pin::pin;
use std::time::Duration;

use klamm_net::{Cause, Transport};
use klamm_plan::{BrokerStatus, RollNode, View};
use klamm_protocol::BrokerId;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::broker::Presence;
use self::controller::{Idle, POLL_INTERVAL};
pub(super) use self::probe::{Mark, Probe};
use super::RestartError;
use crate::leadership::read::view::{failure_reason, forwarder, list_brokers};
use crate::raw::Deadline;
use crate::{Admin, ServerAddress};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node has to stop after [`RestartError::Disconnected`].
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Watches one process of a node, in order to detect its exit.
pub(super) struct Watch {
    pub(super) node: BrokerId,
    /// Whether klamm reaches the node at its advertised address.
    pub(super) is_reachable: bool,
    admin: Admin,
    evidence: Evidence,
}

/// What shows the exit of a process.
enum Evidence {
    /// The node is down already, so there is nothing to prove.
    Down,
    Broker(Option<Probe>, Box<Presence>),
    Controller(Option<Idle>),
}

/// The end of a node's process.
pub(super) struct Stop {
    /// Whether the restart command returned before the process ended.
    pub(super) is_after_command: bool,
    /// The error of a restart command that lost its connection.
    pub(super) disconnect: Option<String>,
}

impl Watch {
    /// Connects to the node, unless `view` shows that its address is useless.
    pub(super) fn start(
        admin: &Admin,
        node: &RollNode,
        address: Option<&ServerAddress>,
        view: &View,
    ) -> impl Future<Output = Self> + use<> {
        let admin = forwarder(admin);
        let id = node.id;
        let status = view.status(id);
        let responds = status == Some(BrokerStatus::Responding);
        let is_hidden = status == Some(BrokerStatus::Unreachable);
        let is_voter_only = node.is_controller && status.is_none();
        let is_down = node.is_down(view);
        let was_reachable = node.is_reachable;
        let is_tunneled = !view.brokers.values().any(|broker| broker.status.responds());

        let may_respond = !is_down && (!is_hidden || was_reachable);
        let address = address.filter(|_| may_respond).cloned();
        let presence = Box::new(Presence::new(admin.clone(), id, &view.cluster));

        async move {
            let stream = match &address {
                Some(address) if !responds => Some(connect(&admin, address).await),
                _ => None,
            };
            let is_connected = matches!(stream, Some(Ok(_)));
            let is_reachable = responds || (is_connected && !is_hidden);

            // The cluster lists a crashed broker until it is fenced, and a poll can miss that. A
            // firewall may be what refuses, unless klamm has reached the node before.
            let has_crashed = was_reachable && matches!(stream, Some(Err(Cause::Refused)));

            let evidence = if is_down || has_crashed {
                Evidence::Down
            } else if is_voter_only {
                Evidence::Controller(address.zip(stream.and_then(Result::ok)))
            } else {
                let advertised = if is_reachable { address } else { None };
                let probe = mark_broker(&admin, id, advertised.as_ref(), is_tunneled).await;
                Evidence::Broker(probe, presence)
            };

            Self {
                node: id,
                is_reachable,
                admin,
                evidence,
            }
        }
    }

    /// Waits until a new process of a restarted node responds. A controller needs an `address`.
    pub(super) fn attach(
        admin: &Admin,
        node: &RollNode,
        address: Option<&ServerAddress>,
        view: &View,
    ) -> impl Future<Output = Self> + use<> {
        let admin = forwarder(admin);
        let id = node.id;
        let old_session = node.old_session;
        let controller_address = address.filter(|_| !node.is_broker).cloned();
        let mut presence = Box::new(Presence::new(admin.clone(), id, &view.cluster));

        async move {
            let evidence = match controller_address {
                Some(address) => {
                    let stream = wait_for_connection(&admin, &address).await;
                    Evidence::Controller(Some((address, stream)))
                }
                None => {
                    let probe = mark_new_process(&admin, id, old_session, &mut presence).await;
                    Evidence::Broker(Some(probe), presence)
                }
            };

            Self {
                node: id,
                is_reachable: true,
                admin,
                evidence,
            }
        }
    }

    /// The id of the fetch session in a broker's process.
    pub(super) fn session(&self) -> Option<i32> {
        match &self.evidence {
            Evidence::Broker(Some(probe), _) if probe.is_identified => probe.session,
            _ => None,
        }
    }

    /// Whether a full session cache may have hidden a restart.
    pub(super) fn may_have_missed_exit(&self) -> bool {
        matches!(&self.evidence, Evidence::Broker(_, presence) if presence.may_have_restarted)
    }

    /// Waits up to `wait` until `command` has succeeded and the process has ended, in either order.
    pub(super) async fn supervise(
        &mut self,
        command: impl Future<Output = Result<(), RestartError>>,
        wait: Duration,
    ) -> Result<Stop, String> {
        let deadline = Deadline::after(wait).at;

        // A lost connection counts as a reboot only because the node then stops.
        let can_stop = !matches!(self.evidence, Evidence::Down);
        let mut command = pin!(async {
            let Ok(result) = timeout_at(deadline, command).await else {
                let waited = klamm_net::seconds(wait);
                return Err(format!("the restart command still runs after {waited}"));
            };

            match result {
                Ok(()) => Ok(None),
                Err(RestartError::Disconnected(cause)) if can_stop => Ok(Some(cause)),
                Err(error) => Err(error.to_string()),
            }
        });

        let admin = self.admin.clone();

        // The timeout below must own and drop this future. If it were only suspended, its connection
        // attempt would block the read in `describe_missing_exit`.
        let mut ended = Box::pin(self.ended());
        let (disconnect, is_after_command) = tokio::select! {
            biased;
            () = &mut ended => (command.await?, false),
            result = &mut command => (result?, true),
        };

        let deadline = match disconnect {
            Some(_) => deadline.min(Instant::now() + SHUTDOWN_TIMEOUT),
            None => deadline,
        };
        if is_after_command && timeout_at(deadline, ended).await.is_err() {
            return Err(match disconnect {
                Some(cause) => cause,
                None => describe_missing_exit(&admin, wait).await,
            });
        }

        Ok(Stop {
            is_after_command,
            disconnect,
        })
    }

    /// Waits until the process has ended.
    pub(super) async fn ended(&mut self) {
        match &mut self.evidence {
            Evidence::Down => {}
            Evidence::Broker(probe, presence) => broker::ended(probe.as_mut(), presence).await,
            Evidence::Controller(idle) => {
                controller::ended(&self.admin, self.node, idle.as_mut()).await
            }
        }
    }

    /// Whether the broker still runs the process that has this fetch `session`.
    pub(super) async fn finds_session(&mut self, session: i32) -> bool {
        let Evidence::Broker(Some(probe), _) = &self.evidence else {
            return false;
        };

        let mut probe = probe.clone();
        probe.session = Some(session);
        probe.poll().await == Mark::Found
    }

    /// Ends the watch of a process that still runs.
    pub(super) async fn close(self) {
        if let Evidence::Broker(Some(probe), _) = self.evidence {
            probe.close().await;
        }
    }
}

/// Marks the running process of broker `id`, if an address leads to it.
async fn mark_broker(
    admin: &Admin,
    id: BrokerId,
    advertised: Option<&ServerAddress>,
    is_tunneled: bool,
) -> Option<Probe> {
    let mut probe = Probe::new(admin, id, advertised, None).await?;

    // An unidentified address may lead to any broker. It is used only if no broker responds at its
    // advertised address.
    if !probe.is_identified && !is_tunneled {
        return None;
    }

    probe.mark().await;
    Some(probe)
}

/// Waits until a process of broker `id` responds without the `old_session`, and marks it.
async fn mark_new_process(
    admin: &Admin,
    id: BrokerId,
    old_session: Option<i32>,
    presence: &mut Presence,
) -> Probe {
    loop {
        let address = presence.next_address().await;
        let Some(mut probe) = Probe::new(admin, id, Some(&address), old_session).await else {
            continue;
        };

        let is_new_process = old_session.is_none() || probe.poll().await == Mark::Lost;
        if is_new_process && probe.mark().await {
            return probe;
        }
    }
}

async fn wait_for_connection(admin: &Admin, address: &ServerAddress) -> Box<dyn Transport> {
    loop {
        match connect(admin, address).await {
            Ok(stream) => return stream,
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Explains a successful restart command after which no exit was seen for `wait`.
async fn describe_missing_exit(admin: &Admin, wait: Duration) -> String {
    let waited = klamm_net::seconds(wait);

    match list_brokers(admin).await {
        Ok(_) => format!("the restart command succeeded, but the node still runs after {waited}"),
        // A forwarded port closes with its pod, and then hides the whole cluster.
        Err(error) => format!(
            "the restart command succeeded, but klamm cannot read the cluster after {waited}, so \
             the restart is not confirmed: {}; if klamm uses a tunnel, open it again",
            failure_reason(&error)
        ),
    }
}

pub(super) async fn connect(
    admin: &Admin,
    address: &ServerAddress,
) -> Result<Box<dyn Transport>, Cause> {
    let connector = admin.client.pool().unsecured();

    let result = timeout(CONNECT_TIMEOUT, connector.connect(address)).await;
    result.unwrap_or(Err(Cause::ConnectTimeout {
        after: CONNECT_TIMEOUT,
    }))
}

#[cfg(test)]
mod tests {
    use klamm_net::testing::Reply;
    use klamm_protocol::messages::metadata::MetadataRequest;

    use super::controller::COINCIDENCE;
    use super::*;
    use crate::TopicSelection;
    use crate::leadership::observe;
    use crate::testing::{single_broker, single_broker_in};

    #[tokio::test]
    async fn crash_before_fencing_is_an_exit() {
        let closed = ServerAddress::new("closed", 9092);
        let (_server, admin) = single_broker().await;
        let mut view = View::new(observe(&admin, &TopicSelection::All).await.unwrap());
        let plan = klamm_plan::RollPlan::new(&view, &[].into(), false, None);
        let mut node = plan.unwrap().nodes.remove(0);
        // A firewall may be what refuses, unless klamm has reached the node before.
        let statuses = [BrokerStatus::Silent, BrokerStatus::Unreachable].into_iter();
        for (status, was_reachable) in statuses.flat_map(|status| [(status, true), (status, false)])
        {
            view.brokers.get_mut(&node.id).unwrap().status = status;
            node.is_reachable = was_reachable;
            let mut watch = Watch::start(&admin, &node, Some(&closed), &view).await;
            let ended = timeout(POLL_INTERVAL, watch.ended());
            assert_eq!(ended.await.is_ok(), was_reachable);
        }
    }

    /// Watches the only broker, which `admin` reaches only through its bootstrap address.
    async fn watch_through_tunnel(admin: &Admin) -> Watch {
        let mut view = View::new(observe(admin, &TopicSelection::All).await.unwrap());
        let plan = klamm_plan::RollPlan::new(&view, &[].into(), false, None).unwrap();
        let node = &plan.nodes[0];
        view.brokers.get_mut(&node.id).unwrap().status = BrokerStatus::Unreachable;
        Watch::start(admin, node, None, &view).await
    }

    #[tokio::test(start_paused = true)]
    async fn connection_attempt_of_an_expired_watch_does_not_block_the_last_read() {
        let network = klamm_net::testing::FakeNetwork::new();
        let (server, admin) = single_broker_in(&network).await;
        let mut watch = watch_through_tunnel(&admin).await;
        server.on(|_, _: MetadataRequest| Reply::Close);
        network.swallow(&ServerAddress::new("broker-1", 9092));

        // The watch is still in its first attempt when the wait expires.
        let wait = Duration::from_secs(4);
        let reopen = async {
            sleep(wait / 2).await;
            single_broker_in(&network).await
        };
        let (result, _) = tokio::join!(watch.supervise(async { Ok(()) }, wait), reopen);

        let cause = result.err().unwrap();
        assert!(!cause.contains("cannot read the cluster"), "{cause}");
    }

    #[tokio::test(start_paused = true)]
    async fn lost_tunnel_is_not_reported_as_a_running_node() {
        let (server, admin) = single_broker().await;
        let mut watch = watch_through_tunnel(&admin).await;
        let mut restart = async || {
            let result = watch.supervise(async { Ok(()) }, SHUTDOWN_TIMEOUT).await;
            result.err().unwrap()
        };

        let cause = restart().await;
        assert!(cause.contains("still runs"), "{cause}");

        server.on(|_, _: MetadataRequest| Reply::Close);
        let cause = restart().await;
        assert!(cause.contains("closed the connection"), "{cause}");
        assert!(!cause.contains("still runs"), "{cause}");
    }

    #[tokio::test(start_paused = true)]
    async fn refused_connection_proves_a_restart_but_a_connect_timeout_does_not() {
        let network = klamm_net::testing::FakeNetwork::new();
        let (_server, admin) = single_broker_in(&network).await;
        let (fenced, address) = (BrokerId(2), ServerAddress::new("broker-2", 9092));
        network.swallow(&address);
        let cluster = observe(&admin, &TopicSelection::All).await.unwrap();
        let mut probe = Probe::new(&admin, fenced, Some(&address), None).await;
        let mut presence = Presence::new(admin, fenced, &cluster);
        let mut ended = pin!(broker::ended(probe.as_mut(), &mut presence));
        assert!(timeout(COINCIDENCE, &mut ended).await.is_err());
        network.remove(&address);
        assert!(timeout(COINCIDENCE, ended).await.is_ok());
    }
}
