# Returns leadership to restarted brokers. See docs/guides/kubernetes.md.
---
# The plan file has the evidence against a refused broker, so it must outlive the pod.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: klamm-elect
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: klamm-elect
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # The next run is the retry.
      backoffLimit: 0
      template:
        spec:
          automountServiceAccountToken: false
          restartPolicy: Never
          # An interrupted command first finishes a broker's trial.
          terminationGracePeriodSeconds: 120
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            fsGroup: 1000
            seccompProfile: {type: RuntimeDefault}
          volumes:
            - name: plans
              persistentVolumeClaim: {claimName: klamm-elect}
            - name: client
              secret: {secretName: klamm}
          containers:
            - name: klamm
              image: klamm-toolkit  # EDIT
              command:
                - klamm
                - elect
                - --all-topic-partitions
                - --skip-unavailable
                - --pace
                - --strict
                - --wait=1m
                - --plan=/var/lib/klamm/drain.json
              env:
                # EDIT: several pods, because the bootstrap Service can select a stopped broker.
                - name: KLAMM_BOOTSTRAP_SERVER
                  value: kafka-0.kafka-headless:9092,kafka-1.kafka-headless:9092,kafka-2.kafka-headless:9092
                - {name: KLAMM_COMMAND_CONFIG, value: /etc/klamm/client.properties}
                - {name: XDG_STATE_HOME, value: /var/lib/klamm}
              volumeMounts:
                - {name: plans, mountPath: /var/lib/klamm}
                - {name: client, mountPath: /etc/klamm, readOnly: true}
              resources:
                requests: {cpu: 100m, memory: 256Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
