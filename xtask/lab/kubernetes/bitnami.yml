# A look-alike of Bitnami's chart: parallel pods with a read-only root, Java as process 1, SASL on all listeners, properties that an
# init container writes into an emptyDir, and the cluster id in a Secret.
apiVersion: v1
kind: Service
metadata: {name: kafka}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: kafka}, ports: [{port: 9092}]}
---
apiVersion: v1
kind: Secret
metadata: {name: kafka-kraft}
stringData: {cluster-id: "@ID@"}
---
apiVersion: v1
kind: Secret
metadata: {name: kafka-user-passwords}
stringData: {inter-broker-password: "of-brokers-@ID@"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kafka-controller}
spec:
  serviceName: kafka
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: kafka}}
  template:
    metadata: {labels: {app: kafka}}
    spec:
      automountServiceAccountToken: false
      securityContext: {fsGroup: 1001, fsGroupChangePolicy: Always, seccompProfile: {type: RuntimeDefault}}
      initContainers:
        - name: prepare-config
          image: "@IMAGE@"
          securityContext: &user
            {runAsNonRoot: true, runAsUser: 1001, runAsGroup: 1001, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: kafka-user-passwords, key: inter-broker-password}}}]
          command: [bash, -ec]
          args:
            - |
              domain=kafka.bitnami.svc.cluster.local
              module="org.apache.kafka.common.security.plain.PlainLoginModule required"
              login="$module username=\"broker\" password=\"$PASSWORD\" user_broker=\"$PASSWORD\";"
              cat >/config/server.properties <<END
              node.id=${HOSTNAME##*-}
              process.roles=controller,broker
              log.dir=/bitnami/kafka/data
              listeners=CLIENT://:9092,INTERNAL://:9094,CONTROLLER://:9093
              advertised.listeners=CLIENT://$HOSTNAME.$domain:9092,INTERNAL://$HOSTNAME.$domain:9094
              listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
              controller.listener.names=CONTROLLER
              controller.quorum.bootstrap.servers=kafka-controller-0.$domain:9093,kafka-controller-1.$domain:9093,kafka-controller-2.$domain:9093
              inter.broker.listener.name=INTERNAL
              sasl.enabled.mechanisms=PLAIN
              sasl.mechanism.controller.protocol=PLAIN
              sasl.mechanism.inter.broker.protocol=PLAIN
              listener.name.controller.plain.sasl.jaas.config=$login
              listener.name.internal.plain.sasl.jaas.config=$login
              listener.name.client.plain.sasl.jaas.config=$module user_user1="of-clients";
              offsets.topic.num.partitions=3
              transaction.state.log.num.partitions=3
              END
          volumeMounts: [{name: config, mountPath: /config}, {name: tmp, mountPath: /tmp}, {name: data, mountPath: /bitnami/kafka}]
      containers:
        - name: kafka
          image: "@IMAGE@"
          securityContext: *user
          env:
            - {name: KAFKA_KRAFT_CLUSTER_ID, valueFrom: {secretKeyRef: {name: kafka-kraft, key: cluster-id}}}
            - {name: KAFKA_OPTS, value: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=1}
            - {name: AT, value: "kafka.bitnami.svc.cluster.local:9093"}
            - name: KAFKA_INITIAL_CONTROLLERS
              value: 0@kafka-controller-0.$(AT):Y29udHJvbGxlci1pZC0wMA,1@kafka-controller-1.$(AT):Y29udHJvbGxlci1pZC0wMQ,2@kafka-controller-2.$(AT):Y29udHJvbGxlci1pZC0wMg
          ports: [{name: client, containerPort: 9092}, {name: controller, containerPort: 9093}]
          readinessProbe: {tcpSocket: {port: controller}, initialDelaySeconds: 5}
          volumeMounts:
            - {name: data, mountPath: /bitnami/kafka}
            - {name: config, mountPath: /opt/bitnami/kafka/config/server.properties, subPath: server.properties}
            - {name: tmp, mountPath: /tmp}
            # For a test that slows a tool down.
            - {name: tmp, mountPath: /usr/local/sbin, subPath: sbin}
      volumes: [{name: config, emptyDir: {}}, {name: tmp, emptyDir: {}}]
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
