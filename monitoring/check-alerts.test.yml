# Run with: promtool test rules monitoring/check-alerts.test.yml
# Each series has one sample a minute, and turns bad at minute 5. Each alert is checked in the last
# minute in which it must be silent, and in the first in which it must fire.
rule_files: [check-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: klamm_check_up{bootstrap="k1:9092"}
        values: 1x4 0x10
    alert_rule_test:
      - { alertname: KafkaUnreadable, eval_time: 7m }
      - alertname: KafkaUnreadable
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: critical, bootstrap: "k1:9092" }
            exp_annotations:
              summary: "klamm cannot check k1:9092. Run journalctl -u klamm-check for the cause."
  - interval: 1m
    input_series:
      - series: klamm_check_problems{bootstrap="k1:9092",kind="offline",severity="critical"}
        values: 0x4 2x10
    alert_rule_test:
      - { alertname: KafkaCriticalProblem, eval_time: 6m }
      - alertname: KafkaCriticalProblem
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, bootstrap: "k1:9092", kind: offline }
            exp_annotations:
              summary: "Clients or failovers fail on k1:9092 (offline). Run klamm check for the next step."
  - interval: 1m
    input_series:
      - series: klamm_check_problems{bootstrap="k1:9092",kind="broker_down",severity="warning"}
        values: 0x4 1x20
    alert_rule_test:
      - { alertname: KafkaDegraded, eval_time: 19m }
      - alertname: KafkaDegraded
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092", kind: broker_down }
            exp_annotations:
              summary: "k1:9092 is degraded (broker_down). Run klamm check for the next step."
  - interval: 1m
    input_series:
      - series: klamm_check_unverified{bootstrap="k1:9092"}
        values: 0x4 1x40
    alert_rule_test:
      - { alertname: KafkaUnverified, eval_time: 34m }
      - alertname: KafkaUnverified
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092" }
            exp_annotations:
              summary: "The check of k1:9092 lacks evidence. Run klamm check to see which."
  - interval: 1m
    input_series:
      - series: klamm_check_risks{bootstrap="k1:9092",kind="disk_nearly_full"}
        values: 0x4 1x20
    alert_rule_test:
      - { alertname: KafkaBrokerAtRisk, eval_time: 14m }
      - alertname: KafkaBrokerAtRisk
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092", kind: disk_nearly_full }
            exp_annotations:
              summary: "A broker of k1:9092 needs attention (disk_nearly_full). Run klamm check to see which."
  - interval: 1m
    input_series:
      - series: klamm_check_risks{bootstrap="k1:9092",kind="certificate_expiring"}
        values: 0x4 1x20
    alert_rule_test:
      - { alertname: KafkaCertificateExpiring, eval_time: 6m }
      - alertname: KafkaCertificateExpiring
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092", kind: certificate_expiring }
            exp_annotations:
              summary: "A broker's certificate on k1:9092 expires soon. Run klamm check to see which."
  - interval: 1m
    input_series:
      - series: klamm_check_risks{bootstrap="k1:9092",kind="offsets_topic_uncreatable"}
        values: 0x4 1x20
    alert_rule_test:
      - { alertname: KafkaGroupsCannotStart, eval_time: 19m }
      - alertname: KafkaGroupsCannotStart
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092", kind: offsets_topic_uncreatable }
            exp_annotations:
              summary: "k1:9092 cannot create __consumer_offsets. Run klamm check for the next step."
  - interval: 1m
    input_series:
      - series: klamm_check_risks{bootstrap="k1:9092",kind="idle_broker"}
        values: 0x4 1x130
    alert_rule_test:
      - { alertname: KafkaMaintenanceUnfinished, eval_time: 124m }
      - alertname: KafkaMaintenanceUnfinished
        eval_time: 125m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092", kind: idle_broker }
            exp_annotations:
              summary: "Maintenance on k1:9092 may be unfinished (idle_broker). Run klamm check for the next step."
  - interval: 1m
    input_series:
      - series: klamm_check_timestamp_seconds{bootstrap="k1:9092"}
        values: 0+60x4 240x20
    alert_rule_test:
      - { alertname: CheckStale, eval_time: 14m }
      - alertname: CheckStale
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, bootstrap: "k1:9092" }
            exp_annotations:
              summary: "The last check of k1:9092 is over ten minutes old. Run systemctl status klamm-check."
  - interval: 1m
    input_series:
      - series: klamm_check_up{bootstrap="k1:9092"}
        values: 1x4 stale
    alert_rule_test:
      - { alertname: CheckMissing, eval_time: 14m }
      - alertname: CheckMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Prometheus has no result of klamm check. Check the node exporter and its textfile directory."
  - interval: 1m
    input_series:
      - series: node_systemd_unit_state{name="klamm-elect.service",state="failed"}
        values: 0x4 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0
    alert_rule_test:
      - { alertname: ScheduledElectionFailing, eval_time: 19m }
      - alertname: ScheduledElectionFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, name: klamm-elect.service, state: failed }
            exp_annotations:
              summary: "The scheduled election keeps failing, and may have drained a broker. Run journalctl -u klamm-elect."
  - interval: 1m
    input_series:
      - series: klamm_check_ok{bootstrap="k1:9092"}
        values: 1x4 0x30
    alert_rule_test:
      - { alertname: KafkaUnstable, eval_time: 24m }
      - alertname: KafkaUnstable
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092" }
            exp_annotations:
              summary: "Most checks of k1:9092 fail. Run klamm check for the next step."
  - interval: 1m
    input_series:
      - series: klamm_check_risks{bootstrap="k1:9092",kind="reassignment"}
        values: 0x4 1x1450
    alert_rule_test:
      - { alertname: KafkaReassignmentSlow, eval_time: 1444m }
      - alertname: KafkaReassignmentSlow
        eval_time: 1445m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092", kind: reassignment }
            exp_annotations:
              summary: "Reassignments on k1:9092 have run for a day. Run klamm reassignments to see their progress."
  - interval: 1m
    input_series:
      - series: klamm_check_unreachable_leaderships{bootstrap="k1:9092"}
        values: 0x4 3x5
    alert_rule_test:
      - { alertname: KafkaLeaderUnreachable, eval_time: 6m }
      - alertname: KafkaLeaderUnreachable
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, bootstrap: "k1:9092" }
            exp_annotations:
              summary: "Leaders of k1:9092 are unreachable. Run klamm check to see which."
  - interval: 1m
    input_series:
      - series: klamm_check_risks{bootstrap="k1:9092",kind="short_retention"}
        values: 0x4 1x70
    alert_rule_test:
      - { alertname: KafkaRetentionDiffers, eval_time: 64m }
      - alertname: KafkaRetentionDiffers
        eval_time: 65m
        exp_alerts:
          - exp_labels: { severity: warning, bootstrap: "k1:9092", kind: short_retention }
            exp_annotations:
              summary: "A broker of k1:9092 can delete records that others keep. Run klamm check for the next step."
  - interval: 1m
    # A cluster with two racks has this risk for good.
    input_series:
      - series: klamm_check_risks{bootstrap="k1:9092",kind="rack_outage"}
        values: 1x1500
    promql_expr_test:
      - expr: ALERTS{bootstrap="k1:9092"}
        eval_time: 1500m
        exp_samples: []
