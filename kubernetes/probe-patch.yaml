# Keeps a broker's pod unready until the broker is back in its ISRs. See docs/guides/kubernetes.md.
#   kubectl patch statefulset kafka --patch-file probe-patch.yaml
---
spec:
  template:
    spec:
      volumes:
        - name: klamm-binary
          emptyDir: {}
        - name: klamm-probe
          secret:
            secretName: klamm-probe
            # A missing Secret must fail only the probe, and not keep the broker from starting.
            optional: true
      initContainers:
        - name: copy-klamm
          image: klamm-toolkit  # EDIT
          imagePullPolicy: IfNotPresent
          command: [cp, -f, /usr/local/bin/klamm, /opt/klamm/klamm]
          volumeMounts:
            - {name: klamm-binary, mountPath: /opt/klamm}
          # Equal requests and limits keep a pod in the Guaranteed QoS class.
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {cpu: 100m, memory: 128Mi}
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      containers:
        - name: kafka  # EDIT: the broker's container
          volumeMounts:
            - {name: klamm-binary, mountPath: /opt/klamm, readOnly: true}
            - {name: klamm-probe, mountPath: /etc/klamm, readOnly: true}
          startupProbe:
            exec:
              # EDIT: one of the broker's log.dirs, and the port of a broker listener.
              # The pod's ordinal is not always the node id, and could name another broker.
              command:
                - sh
                - -ec
                - |
                  node=$(sed -En 's/^(node|broker)\.id=//p' /var/lib/kafka/data/meta.properties)
                  exec /opt/klamm/klamm check --ready "$node" --bootstrap-server localhost:9092 \
                    --command-config /etc/klamm/client.properties
            periodSeconds: 5
            timeoutSeconds: 60
            # Effectively unlimited, because Kubernetes kills a broker that reaches it.
            failureThreshold: 100000000
            # These remove the handler of an existing startup probe.
            httpGet: null
            tcpSocket: null
