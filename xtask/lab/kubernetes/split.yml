# One controller, and two brokers in a StatefulSet of their own. The brokers have two claims, probes, a sidecar, and a shell below an init.
apiVersion: v1
kind: List
items:
  - apiVersion: v1
    kind: Service
    metadata: {name: kafka}
    spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {role: broker}, ports: [{port: 9092}]}
  - apiVersion: v1
    kind: Service
    metadata: {name: quorum}
    spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {role: controller}, ports: [{port: 9093}]}
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: kafka}
    data:
      CLUSTER_ID: "@ID@"
      KAFKA_OPTS: -Dsun.net.inetaddr.ttl=1 -Dsun.net.inetaddr.negative.ttl=1
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 9@quorum-0.quorum.split.svc.cluster.local:9093
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: "3"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "2"
      KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS: "3"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "2"
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: quorum}
    spec:
      serviceName: quorum
      selector: {matchLabels: {app: kafka, role: controller}}
      template:
        metadata: {labels: {app: kafka, role: controller}}
        spec:
          shareProcessNamespace: true
          enableServiceLinks: false
          securityContext: &user {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
          containers:
            - name: kafka
              image: "@IMAGE@"
              securityContext: &restricted {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
              envFrom: [configMapRef: {name: kafka}]
              env:
                - {name: KAFKA_NODE_ID, value: "9"}
                - {name: KAFKA_PROCESS_ROLES, value: controller}
                - {name: KAFKA_LISTENERS, value: "CONTROLLER://:9093"}
                - {name: KAFKA_LOG_DIRS, value: /var/lib/kafka/data}
              volumeMounts: [{name: data, mountPath: /var/lib/kafka/data, subPath: metadata}]
      volumeClaimTemplates:
        - {metadata: {name: data}, spec: &claim {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: kafka}
    spec:
      serviceName: kafka
      replicas: 2
      selector: {matchLabels: {app: kafka, role: broker}}
      template:
        metadata: {labels: {app: kafka, role: broker}}
        spec:
          shareProcessNamespace: true
          enableServiceLinks: false
          securityContext: *user
          containers:
            - name: sidecar
              image: "@IMAGE@"
              securityContext: *restricted
              command: [sleep, 1d]
              readinessProbe: {exec: {command: [sh, -c, "[ ! -e /tmp/ill ]"]}, periodSeconds: 2, timeoutSeconds: 5}
            - name: kafka
              image: "@IMAGE@"
              securityContext: *restricted
              command: [timeout, --foreground, 1d, sh, -c, "/etc/kafka/docker/run; exit"]
              readinessProbe: {tcpSocket: {port: 9092}, periodSeconds: 2}
              envFrom: [configMapRef: {name: kafka}]
              env:
                - {name: KAFKA_NODE_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
                - {name: KAFKA_PROCESS_ROLES, value: broker}
                - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092"}
                - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://kafka-$(KAFKA_NODE_ID).kafka.split.svc.cluster.local:9092"}
                - {name: KAFKA_LOG_DIRS, value: "/var/lib/kafka/data,/more"}
              volumeMounts: [{name: data, mountPath: /var/lib/kafka/data}, {name: more, mountPath: /more, subPathExpr: "broker-$(KAFKA_NODE_ID)"}]
      volumeClaimTemplates:
        - {metadata: {name: data}, spec: *claim}
        - {metadata: {name: more}, spec: *claim}
