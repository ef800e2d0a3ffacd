# Run with: promtool test rules monitoring/alerts.test.yml
# Each series has one sample a minute, and turns bad at minute 5. Each alert is checked in the last
# minute in which it must be silent, and in the first in which it must fire.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="klamm",instance="c1"}
        values: 1x4 0x10
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="klamm",instance="standby"}
        values: 0x15
      - series: kafka_controller_kafkacontroller_activecontrollercount{job="other",instance="k1"}
        values: 1x15
    alert_rule_test:
      - { alertname: NoActiveController, eval_time: 5m }
      - alertname: NoActiveController
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "No controller is active. Check that a majority of the voters run and can reach each other."
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_offlinepartitionscount{job="klamm",instance="c1"}
        values: 0x4 2x10
    alert_rule_test:
      - { alertname: OfflinePartitions, eval_time: 5m }
      - alertname: OfflinePartitions
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Partitions have no leader. List them with klamm leaders."
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_metadataerrorcount{job="klamm",instance="c1"}
        values: 0x4 1x10
    alert_rule_test:
      - { alertname: MetadataErrors, eval_time: 4m }
      - alertname: MetadataErrors
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: klamm, instance: c1 }
            exp_annotations:
              summary: "Metadata or a snapshot failed on c1. Read its log, and check its disk."
  - interval: 1m
    input_series:
      - series: kafka_controller_controllerstats_uncleanleaderelections_total{job="klamm",instance="c1"}
        values: 1x4 2x10
    alert_rule_test:
      - { alertname: UncleanLeaderElection, eval_time: 4m }
      - alertname: UncleanLeaderElection
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "An unclean election may have lost records. Find the partition with klamm history."
  - interval: 1m
    input_series:
      - series: up{job="klamm",instance="c1"}
        values: 1x4 0x10
    alert_rule_test:
      - { alertname: ControllerDown, eval_time: 6m }
      - alertname: ControllerDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: klamm, instance: c1 }
            exp_annotations:
              summary: "c1 does not respond to scrapes."
  - interval: 1m
    input_series:
      - series: klamm_quorum_voter_caught_up{job="klamm",instance="c1",voter="2"}
        values: 1x4 0x10
    alert_rule_test:
      - { alertname: VoterLagging, eval_time: 6m }
      - alertname: VoterLagging
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: klamm, instance: c1, voter: "2" }
            exp_annotations:
              summary: "Voter 2 is not caught up. Check klamm quorum status."
  - interval: 1m
    input_series:
      - series: kafka_server_raftmetrics_current_epoch{job="klamm",instance="c1"}
        values: 1x4 2+1x10
    alert_rule_test:
      - { alertname: FrequentQuorumElections, eval_time: 7m }
      - alertname: FrequentQuorumElections
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "The quorum keeps electing leaders. Check the controllers' network and disks."
  - interval: 1m
    input_series:
      - series: kafka_controller_kafkacontroller_fencedbrokercount{job="klamm",instance="c1"}
        values: 0x4 1x10
    alert_rule_test:
      - { alertname: BrokerFenced, eval_time: 9m }
      - alertname: BrokerFenced
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "A broker is fenced. Start it, or unregister it if it is gone for good."
  - interval: 1m
    input_series:
      - series: klamm_hung_broker{job="klamm",instance="c1",broker="4"}
        values: 0x4 1x15
    alert_rule_test:
      - { alertname: BrokerHung, eval_time: 4m }
      - alertname: BrokerHung
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, broker: "4" }
            exp_annotations:
              summary: "Broker 4 is hung. Run klamm check, and see the incident guide."
  - interval: 1m
    input_series:
      - series: klamm_slow_broker{job="klamm",instance="c1",broker="4"}
        values: 0x4 1x15
    alert_rule_test:
      - { alertname: BrokerSlow, eval_time: 9m }
      - alertname: BrokerSlow
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, broker: "4" }
            exp_annotations:
              summary: "Broker 4 lags behind other followers. Run klamm check."
  - interval: 1m
    input_series:
      - series: klamm_inaccessible_broker{job="klamm",instance="c1",broker="4"}
        values: 0x4 1x15
    alert_rule_test:
      - { alertname: BrokerInaccessible, eval_time: 14m }
      - alertname: BrokerInaccessible
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, broker: "4" }
            exp_annotations:
              summary: "The controller cannot read the replicas of broker 4. Run klamm controller --check."
