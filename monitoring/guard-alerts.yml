# Prometheus alert rules for guards that are scraped as the job "klamm-guard".
# docs/nodes/klamm-guard.md describes the metrics.
groups:
  - name: klamm-guard
    rules:
      - alert: BrokerPaused
        expr: klamm_guard_broker_paused == 1
        labels: { severity: critical }
        annotations:
          summary: "A disk of {{ $labels.instance }} hangs. The guard resumes the broker when the disk works again."
      - alert: BrokerConnectionsReset
        expr: klamm_guard_resetting == 1 and klamm_guard_broker_paused == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The broker on {{ $labels.instance }} is frozen or has not applied its fencing, so the guard resets its connections."
      - alert: GuardNotActing
        # A refusal is counted once, but a disk can hang for much longer.
        expr: >
          klamm_guard_fault == 1 and increase(klamm_guard_refusals_total[5m]) > 0
          or min_over_time(klamm_guard_fault{fault="hung_disk"}[5m]) == 1
          and on (instance) klamm_guard_broker_paused == 0
        labels: { severity: critical }
        annotations:
          summary: "The guard on {{ $labels.instance }} refused to act on a fault ({{ $labels.fault }}). Its log says why."
      - alert: GuardActed
        expr: sum by (instance) (increase(klamm_guard_actions_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The broker on {{ $labels.instance }} failed. The guard's log has the evidence."
      - alert: SlowDisk
        expr: avg_over_time(klamm_guard_disk_probe_seconds[5m]) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Writes to {{ $labels.dir }} on {{ $labels.instance }} are slow. The guard does not act on a slow disk."
      - alert: FaultNotCovered
        expr: klamm_guard_covered == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The guard on {{ $labels.instance }} could not act on a fault ({{ $labels.fault }}). Run klamm guard --check."
      - alert: GuardDown
        expr: up{job="klamm-guard"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The guard on {{ $labels.instance }} is down. Kafka's own timeouts apply."
