# Three combined nodes on Apache's image, as people write them by hand: in the default order, below a shell, with the claim's top as
# the log dir. Scaling would delete the claims.
apiVersion: v1
kind: Service
metadata: {name: kafka}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: kafka}, ports: [{port: 9092}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kafka}
spec:
  serviceName: kafka
  replicas: 3
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  selector: {matchLabels: {app: kafka}}
  template:
    metadata: {labels: {app: kafka}}
    spec:
      shareProcessNamespace: true
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: kafka
          image: "@IMAGE@"
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          command: [sh, -c, 'export KAFKA_NODE_ID=${HOSTNAME##*-}; /etc/kafka/docker/run; exit']
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: DOMAIN, value: kafka.plain.svc.cluster.local}
            - {name: CLUSTER_ID, value: "@ID@"}
            - {name: KAFKA_OPTS, value: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=1}
            - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092,CONTROLLER://:9093"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD).$(DOMAIN):9092"}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: "0@kafka-0.$(DOMAIN):9093,1@kafka-1.$(DOMAIN):9093,2@kafka-2.$(DOMAIN):9093"}
            - {name: KAFKA_LOG_DIRS, value: /var/lib/kafka/data}
            - {name: KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS, value: "3"}
            - {name: KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS, value: "3"}
          volumeMounts: [{name: data, mountPath: /var/lib/kafka/data}]
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
