# Apache Kafka as a chart would deploy it: combined nodes with TCP probes, SASL and ACLs.
---
apiVersion: v1
kind: Service
metadata: {name: kafka-headless}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: kafka}
  ports: [{port: 9092}]
---
apiVersion: v1
kind: Service
metadata: {name: kafka}
spec:
  publishNotReadyAddresses: true
  selector: {app: kafka}
  ports: [{port: 9092}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kafka}
spec:
  serviceName: kafka-headless
  replicas: 0
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: kafka}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
  template:
    metadata:
      labels: {app: kafka}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        # The init container has another user.
        runAsUser: 1001
        fsGroup: 1001
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - {name: config, emptyDir: {}}
      containers:
        - name: kafka
          image: kafka
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka}
            - {name: config, mountPath: /config}
          startupProbe: {tcpSocket: {port: 9092}, periodSeconds: 5, failureThreshold: 1000}
          readinessProbe: {tcpSocket: {port: 9092}, periodSeconds: 1}
          command:
            - sh
            - -ec
            - |
              id=$((${HOSTNAME##*-} + 1))
              host=$HOSTNAME.kafka-headless
              roles=broker
              listeners=CLIENT://:9092,INTERNAL://:9094
              if [ $id -le 3 ]; then
                roles=$roles,controller
                listeners=$listeners,CONTROLLER://:9093
              fi

              cat >/config/server.properties <<END
              node.id=$id
              process.roles=$roles
              controller.quorum.voters=1@kafka-0.kafka-headless:9093,2@kafka-1.kafka-headless:9093,\
                3@kafka-2.kafka-headless:9093
              listeners=$listeners
              advertised.listeners=$(echo $listeners | sed "s|//|//$host|g")
              listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
              inter.broker.listener.name=INTERNAL
              controller.listener.names=CONTROLLER
              sasl.enabled.mechanisms=PLAIN
              listener.name.client.plain.sasl.jaas.config=\
                org.apache.kafka.common.security.plain.PlainLoginModule required \
                user_admin="test" user_probe="test";
              authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
              super.users=User:admin;User:ANONYMOUS
              log.dirs=/var/lib/kafka/data
              log.cleaner.dedupe.buffer.size=2097152
              min.insync.replicas=2
              auto.leader.rebalance.enable=false
              # A busy machine must not fence a broker, or end its start.
              broker.session.timeout.ms=30000
              controller.quorum.fetch.timeout.ms=5000
              initial.broker.registration.timeout.ms=600000
              $EXTRA_SETTING
              END

              if [ ! -e /var/lib/kafka/data/meta.properties ]; then
                kafka-class kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg \
                  -c /config/server.properties
              fi
              exec kafka-class -Dklamm.log.level=INFO kafka.Kafka /config/server.properties
