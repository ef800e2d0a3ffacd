# Prometheus alert rules for one cluster whose controllers are scraped as the job "klamm".
# docs/nodes/metrics.md describes the metrics.
groups:
  - name: klamm
    rules:
      - alert: NoActiveController
        expr: absent(kafka_controller_kafkacontroller_activecontrollercount{job="klamm"} == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No controller is active. Check that a majority of the voters run and can reach each other."
      - alert: OfflinePartitions
        expr: max(kafka_controller_kafkacontroller_offlinepartitionscount{job="klamm"}) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Partitions have no leader. List them with klamm leaders."
      - alert: MetadataErrors
        expr: kafka_controller_kafkacontroller_metadataerrorcount{job="klamm"} > 0
        labels: { severity: critical }
        annotations:
          summary: "Metadata or a snapshot failed on {{ $labels.instance }}. Read its log, and check its disk."
      - alert: UncleanLeaderElection
        expr: sum(increase(kafka_controller_controllerstats_uncleanleaderelections_total{job="klamm"}[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "An unclean election may have lost records. Find the partition with klamm history."
      - alert: ControllerDown
        expr: up{job="klamm"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
      - alert: VoterLagging
        expr: klamm_quorum_voter_caught_up{job="klamm"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Voter {{ $labels.voter }} is not caught up. Check klamm quorum status."
      - alert: FrequentQuorumElections
        expr: max(changes(kafka_server_raftmetrics_current_epoch{job="klamm"}[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "The quorum keeps electing leaders. Check the controllers' network and disks."
      - alert: BrokerFenced
        expr: max(kafka_controller_kafkacontroller_fencedbrokercount{job="klamm"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A broker is fenced. Start it, or unregister it if it is gone for good."
      - alert: BrokerHung
        expr: max by (broker) (klamm_hung_broker{job="klamm"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "Broker {{ $labels.broker }} is hung. Run klamm check, and see the incident guide."
      - alert: BrokerSlow
        expr: max by (broker) (klamm_slow_broker{job="klamm"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Broker {{ $labels.broker }} lags behind other followers. Run klamm check."
      - alert: BrokerInaccessible
        expr: max by (broker) (klamm_inaccessible_broker{job="klamm"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The controller cannot read the replicas of broker {{ $labels.broker }}. Run klamm controller --check."
