//! Simulates probes, in which a controller connects to a broker's listener to test whether the
//! broker is alive. Also checks that no broker is wrongly fenced because of a probe.

use klamm_controller::runtime::{Evidence, Probe, ProbeOutcome};
use klamm_protocol::BrokerId;

use super::Cluster;
use super::events::Event;

/// The result of a broker liveness probe, scheduled for delivery to the controller. A probe can
/// have both a response and a timeout scheduled; only the first to arrive takes effect.
#[derive(Clone, Debug)]
pub(super) struct ProbeResult {
    controller: BrokerId,
    generation: u64,
    probe: Probe,
    outcome: ProbeOutcome,
}

impl Cluster {
    pub(super) fn start_probe(&mut self, controller: BrokerId, probe: &Probe) {
        let (broker, generation) = (probe.broker, self.nodes[&controller].generation);
        let result = |outcome| {
            let probe = probe.clone();
            Event::Probe(ProbeResult {
                controller,
                generation,
                probe,
                outcome,
            })
        };
        self.queue
            .push(self.now + Probe::TIMEOUT, result(ProbeOutcome::Unanswered));
        if self.connects(controller, broker) && !self.is_paused(broker) {
            let outcome = match self.is_up(broker) && !self.is_firewalled(broker) {
                true => ProbeOutcome::Answered,
                false => ProbeOutcome::Refused,
            };
            self.transmit(broker, controller, result(outcome));
        }
    }

    pub(super) fn finish_probe(&mut self, result: &ProbeResult) {
        let now = self.clock();
        let node = self.node(result.controller);
        if node.generation == result.generation
            && let (Some(runtime), Some(raft)) = (&mut node.runtime, &mut node.raft)
        {
            runtime.probe_finished(raft, &result.probe, result.outcome, now);
            self.drive(result.controller);
        }
    }

    /// Whether a firewall rejects all probes of this broker.
    pub(super) fn is_firewalled(&self, broker: BrokerId) -> bool {
        !self.plan.favors_hangs() && (self.plan.seed ^ broker.0 as u64).is_multiple_of(5)
    }

    /// Checks the controller's reason for declaring a broker failed. Probes that a firewall
    /// rejected must not count as a broker failure, and a running broker process must not be
    /// declared crashed.
    pub(super) fn check_evidence(
        &mut self,
        controller: BrokerId,
        broker: BrokerId,
        evidence: Evidence,
    ) -> Result<(), String> {
        self.log(
            Some(controller),
            &format!("detects {evidence:?} on {broker}"),
        );
        let image = self.node(controller).runtime().image();
        let registered = image.cluster().broker(broker).map(|it| it.incarnation);
        let is_running =
            self.is_up(broker) && registered == Some(self.brokers[&broker].run.incarnation);
        let is_false = match evidence {
            Evidence::GraceExpired => false,
            Evidence::ProbesRefused => is_running || self.is_firewalled(broker),
            // By default, silence proves nothing.
            _ => self.plan.has_default_timeouts() || self.is_firewalled(broker),
        };
        match is_false {
            true => Err(format!(
                "{controller} fences {broker} on false evidence: {evidence:?}"
            )),
            false => Ok(()),
        }
    }
}
