# Rolls one change out to a StatefulSet whose update strategy is OnDelete. Apply roll-setup.yaml first.
# See docs/guides/kubernetes.md.
---
apiVersion: batch/v1
kind: Job
metadata:
  name: klamm-roll
spec:
  # A roll that has stopped needs an operator. One that was evicted continues in a new pod.
  backoffLimit: 0
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions:
          - {type: DisruptionTarget, status: "True"}
  template:
    spec:
      serviceAccountName: klamm-roll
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
          persistentVolumeClaim: {claimName: klamm-roll}
        - name: client
          secret: {secretName: klamm}
      containers:
        - name: klamm
          image: klamm-toolkit  # EDIT
          command:
            - klamm
            - roll
            - --strict
            # EDIT: the change, and a new file name for it. A finished plan restarts nothing.
            - --expect=message.max.bytes=4000000
            - --plan=/var/lib/klamm/larger-messages.json
            # A pod that returns on another node may advertise that node's address.
            # EDIT: delete this if all addresses are stable, so that a change of one stops the roll.
            - --expect=advertised.listeners
            # The advertised host must begin with the pod's name, as in kafka-0.kafka-headless.
            - --restart=kubectl delete pod --wait=false "${KLAMM_NODE_HOST%%.*}"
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
