# Prometheus alert rules for a scheduled `klamm check` and `klamm elect` (docs/guides/scheduling.md).
# docs/reference/klamm-check.md describes the metrics.
groups:
  - name: klamm-check
    rules:
      - alert: KafkaUnreadable
        expr: klamm_check_up == 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "klamm cannot check {{ $labels.bootstrap }}. Run journalctl -u klamm-check for the cause."
      - alert: KafkaCriticalProblem
        expr: klamm_check_problems{severity="critical"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Clients or failovers fail on {{ $labels.bootstrap }} ({{ $labels.kind }}). Run klamm check for the next step."
      - alert: KafkaLeaderUnreachable
        # The check can pass, because a firewall could affect only its own host.
        expr: klamm_check_unreachable_leaderships > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Leaders of {{ $labels.bootstrap }} are unreachable. Run klamm check to see which."
      - alert: KafkaDegraded
        # A restart causes these problems too.
        expr: klamm_check_problems{severity="warning"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.bootstrap }} is degraded ({{ $labels.kind }}). Run klamm check for the next step."
      - alert: KafkaUnverified
        expr: klamm_check_unverified > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The check of {{ $labels.bootstrap }} lacks evidence. Run klamm check to see which."
      - alert: KafkaBrokerAtRisk
        expr: klamm_check_risks{kind=~"disk_nearly_full|slow_follower"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A broker of {{ $labels.bootstrap }} needs attention ({{ $labels.kind }}). Run klamm check to see which."
      - alert: KafkaCertificateExpiring
        # A certificate that is valid for an hour is reported for only six minutes.
        expr: klamm_check_risks{kind="certificate_expiring"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A broker's certificate on {{ $labels.bootstrap }} expires soon. Run klamm check to see which."
      - alert: KafkaGroupsCannotStart
        # The brokers of a new cluster may start one after another.
        expr: klamm_check_risks{kind="offsets_topic_uncreatable"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.bootstrap }} cannot create __consumer_offsets. Run klamm check for the next step."
      - alert: KafkaRetentionDiffers
        # A roll that changes a retention causes this risk too.
        expr: klamm_check_risks{kind="short_retention"} > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A broker of {{ $labels.bootstrap }} can delete records that others keep. Run klamm check for the next step."
      - alert: KafkaMaintenanceUnfinished
        # Remove the kinds that are intended in your cluster.
        expr: klamm_check_risks{kind=~"idle_broker|leader_imbalance|idle_throttle|min_isr_below_default"} > 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "Maintenance on {{ $labels.bootstrap }} may be unfinished ({{ $labels.kind }}). Run klamm check for the next step."
      - alert: KafkaUnstable
        # The rules above start again whenever the kind of problem changes.
        expr: avg_over_time(klamm_check_ok[30m]) < 0.5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Most checks of {{ $labels.bootstrap }} fail. Run klamm check for the next step."
      - alert: KafkaReassignmentSlow
        expr: max_over_time(klamm_check_risks{kind="reassignment"}[30m]) > 0
        for: 24h
        labels: { severity: warning }
        annotations:
          summary: "Reassignments on {{ $labels.bootstrap }} have run for a day. Run klamm reassignments to see their progress."
      - alert: CheckStale
        # The collector keeps serving the last file after the timer has stopped.
        expr: time() - klamm_check_timestamp_seconds > 600
        labels: { severity: critical }
        annotations:
          summary: "The last check of {{ $labels.bootstrap }} is over ten minutes old. Run systemctl status klamm-check."
      - alert: CheckMissing
        # With several clusters, repeat this rule for each value of the bootstrap label.
        expr: absent(klamm_check_up)
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has no result of klamm check. Check the node exporter and its textfile directory."
      - alert: ScheduledElectionFailing
        # Needs the node exporter's systemd collector. The unit is not in this state while it runs.
        expr: max_over_time(node_systemd_unit_state{name="klamm-elect.service",state="failed"}[5m]) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The scheduled election keeps failing, and may have drained a broker. Run journalctl -u klamm-elect."
