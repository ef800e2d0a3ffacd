# Hands a broker's leaders over before its pod stops. It needs probe-patch.yaml, which copies klamm
# into the pod, and elect.yaml, which returns the leaders. See docs/guides/kubernetes.md.
#   kubectl patch statefulset kafka --patch-file drain-patch.yaml
---
spec:
  template:
    spec:
      # EDIT: the hook's deadline, plus at least 120 s for Kafka's own shutdown. Keep a longer one.
      terminationGracePeriodSeconds: 240
      volumes:
        - name: klamm-drain
          secret:
            secretName: klamm-drain
            # A missing Secret must fail only the hook, and not keep the broker from starting.
            optional: true
      containers:
        - name: kafka  # EDIT: the broker's container
          volumeMounts:
            - {name: klamm-drain, mountPath: /etc/klamm-drain, readOnly: true}
          lifecycle:
            preStop:
              exec:
                # EDIT: one of the broker's log.dirs, and the port of a broker listener.
                command:
                  - sh
                  - -ec
                  - |
                    node=$(sed -En 's/^(node|broker)\.id=//p' /var/lib/kafka/data/meta.properties)
                    exec /opt/klamm/klamm drain "$node" --deadline 2m --yes \
                      --bootstrap-server localhost:9092 --command-config /etc/klamm-drain/client.properties
              # These remove the handler of an existing hook.
              httpGet: null
              sleep: null
