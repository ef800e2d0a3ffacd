# probe-patch.yaml as values for Bitnami's Kafka chart 32.4.4. See docs/guides/kubernetes.md.
# Helm replaces lists. If your values have one of the three below, move yours to the top level.
---
broker: &probed
  podManagementPolicy: Parallel
  extraVolumes:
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
  extraVolumeMounts:
    - {name: klamm-binary, mountPath: /opt/klamm, readOnly: true}
    - {name: klamm-probe, mountPath: /etc/klamm, readOnly: true}
  # The chart's `startupProbe` only tunes its own TCP probe, and is ignored by default.
  customStartupProbe:
    exec:
      # EDIT: only if you have changed persistence.mountPath, log.dirs or the client listener's port.
      command:
        - sh
        - -ec
        - |
          node=$(sed -En 's/^(node|broker)\.id=//p' /bitnami/kafka/data/meta.properties)
          exec /opt/klamm/klamm check --ready "$node" --bootstrap-server localhost:9092 \
            --command-config /etc/klamm/client.properties
    periodSeconds: 5
    timeoutSeconds: 60
    # Effectively unlimited, because Kubernetes kills a broker that reaches it.
    failureThreshold: 100000000

# By default, the chart's controllers are brokers too.
# EDIT: delete this line if controller.controllerOnly is true. Those pods would never become ready.
controller: *probed

# An unready broker can already lead partitions. These values do not enable external access.
externalAccess:
  broker:
    service: {publishNotReadyAddresses: true}
  controller:
    service: {publishNotReadyAddresses: true}
