# Run with: promtool test rules monitoring/guard-alerts.test.yml
# Each series has one sample a minute, and turns bad at minute 5. Each alert is checked in the last
# minute in which it must be silent, and in the first in which it must fire.
rule_files: [guard-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: klamm_guard_broker_paused{job="klamm-guard",instance="b1"}
        values: 0x4 1x10
    alert_rule_test:
      - { alertname: BrokerPaused, eval_time: 4m }
      - alertname: BrokerPaused
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1, job: klamm-guard }
            exp_annotations:
              summary: "A disk of b1 hangs. The guard resumes the broker when the disk works again."
  - interval: 1m
    input_series:
      - series: klamm_guard_resetting{job="klamm-guard",instance="b1"}
        values: 0x1 1x13
      - series: klamm_guard_broker_paused{job="klamm-guard",instance="b1"}
        values: 0x1 1x2 0x10
    alert_rule_test:
      - { alertname: BrokerConnectionsReset, eval_time: 6m }
      - alertname: BrokerConnectionsReset
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1, job: klamm-guard }
            exp_annotations:
              summary: "The broker on b1 is frozen or has not applied its fencing, so the guard resets its connections."
  - interval: 1m
    input_series:
      - series: klamm_guard_fault{job="klamm-guard",instance="b1",fault="freeze"}
        values: 0x2 1x12
      - series: klamm_guard_refusals_total{job="klamm-guard",instance="b1",fault="freeze"}
        values: 0x4 1x10
    alert_rule_test:
      - { alertname: GuardNotActing, eval_time: 4m }
      - alertname: GuardNotActing
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1, job: klamm-guard, fault: freeze }
            exp_annotations:
              summary: "The guard on b1 refused to act on a fault (freeze). Its log says why."
  - interval: 1m
    input_series:
      - series: klamm_guard_fault{job="klamm-guard",instance="b1",fault="hung_disk"}
        values: 0x4 1x30
      - series: klamm_guard_refusals_total{job="klamm-guard",instance="b1",fault="hung_disk"}
        values: 0x4 1x30
      - series: klamm_guard_broker_paused{job="klamm-guard",instance="b1"}
        values: 0x29 1x5
    alert_rule_test:
      - alertname: GuardNotActing
        eval_time: 29m
        exp_alerts:
          - exp_labels: { severity: critical, instance: b1, job: klamm-guard, fault: hung_disk }
            exp_annotations:
              summary: "The guard on b1 refused to act on a fault (hung_disk). Its log says why."
      - { alertname: GuardNotActing, eval_time: 30m }
  - interval: 1m
    input_series:
      - series: klamm_guard_actions_total{job="klamm-guard",instance="b1",action="fence"}
        values: 3x4 4x10
    alert_rule_test:
      - { alertname: GuardActed, eval_time: 4m }
      - alertname: GuardActed
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1 }
            exp_annotations:
              summary: "The broker on b1 failed. The guard's log has the evidence."
  - interval: 1m
    input_series:
      - series: klamm_guard_disk_probe_seconds{job="klamm-guard",instance="b1",dir="data"}
        values: 0.01x4 4x10
    alert_rule_test:
      - { alertname: SlowDisk, eval_time: 9m }
      - alertname: SlowDisk
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1, job: klamm-guard, dir: data }
            exp_annotations:
              summary: "Writes to data on b1 are slow. The guard does not act on a slow disk."
  - interval: 1m
    input_series:
      - series: klamm_guard_covered{job="klamm-guard",instance="b1",fault="freeze"}
        values: 1x4 0x40
    alert_rule_test:
      - { alertname: FaultNotCovered, eval_time: 34m }
      - alertname: FaultNotCovered
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1, job: klamm-guard, fault: freeze }
            exp_annotations:
              summary: "The guard on b1 could not act on a fault (freeze). Run klamm guard --check."
  - interval: 1m
    input_series:
      - series: up{job="klamm-guard",instance="b1"}
        values: 1x4 0x10
    alert_rule_test:
      - { alertname: GuardDown, eval_time: 9m }
      - alertname: GuardDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, instance: b1, job: klamm-guard }
            exp_annotations:
              summary: "The guard on b1 is down. Kafka's own timeouts apply."
