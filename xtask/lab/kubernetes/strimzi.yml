# A look-alike of a pod of Strimzi, without the operator: owned by a StrimziPodSet, below tini, with a small /tmp, and with mutual TLS
# from Secrets that are not mounted.
apiVersion: v1
kind: Service
metadata: {name: kafka}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: kafka}, ports: [{port: 9092}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data-0-shop-pool-0}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata:
  name: shop-pool-0
  labels: {app: kafka}
  ownerReferences: [{apiVersion: core.strimzi.io/v1, kind: StrimziPodSet, name: shop-pool, uid: "@OWNER@", controller: true}]
spec:
  hostname: shop-pool-0
  subdomain: kafka
  serviceAccountName: shop-kafka
  securityContext: {runAsNonRoot: true, runAsUser: 1001, fsGroup: 1001, seccompProfile: {type: RuntimeDefault}}
  initContainers:
    - name: tini
      image: lab.invalid/pause:1
      securityContext: &restricted {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      command: [/bin/busybox, cp, /bin/tini-static, /tmp/tini]
      volumeMounts: [{name: tmp, mountPath: /tmp}]
  containers:
    - name: kafka
      image: "@IMAGE@"
      securityContext: *restricted
      env: [{name: CLASSPATH, value: /provider}]
      command: [/tmp/tini, -e, "143", --, bash, -ec]
      args:
        - |
          host=shop-pool-0.kafka.strimzi.svc.cluster.local
          cat >/tmp/strimzi.properties <<END
          node.id=0
          process.roles=broker,controller
          log.dirs=/var/lib/kafka/data-0/kafka-log0
          config.providers=strimzisecrets
          config.providers.strimzisecrets.class=KubernetesSecretConfigProvider
          listeners=CONTROLPLANE-9090://0.0.0.0:9090,REPLICATION-9091://0.0.0.0:9091,PLAIN-9092://0.0.0.0:9092
          advertised.listeners=CONTROLPLANE-9090://$host:9090,REPLICATION-9091://$host:9091,PLAIN-9092://$host:9092
          listener.security.protocol.map=CONTROLPLANE-9090:SSL,REPLICATION-9091:SSL,PLAIN-9092:PLAINTEXT
          controller.listener.names=CONTROLPLANE-9090
          controller.quorum.voters=0@$host:9090
          inter.broker.listener.name=REPLICATION-9091
          offsets.topic.replication.factor=1
          transaction.state.log.replication.factor=1
          transaction.state.log.min.isr=1
          END
          for listener in controlplane-9090 replication-9091; do sed "s/^/listener.name.$listener.ssl./" <<'END'; done >>/tmp/strimzi.properties
          client.auth=required
          keystore.type=PEM
          keystore.certificate.chain=${strimzisecrets:strimzi/shop-pool-0:shop-pool-0.crt}
          keystore.key=${strimzisecrets:strimzi/shop-pool-0:shop-pool-0.key}
          truststore.type=PEM
          truststore.certificates=${strimzisecrets:strimzi/shop-cluster-ca-cert:*.crt}
          END
          /opt/kafka/bin/kafka-storage.sh format --ignore-formatted --cluster-id @ID@ --config /tmp/strimzi.properties
          exec /opt/kafka/bin/kafka-server-start.sh /tmp/strimzi.properties
      volumeMounts: [{name: data, mountPath: /var/lib/kafka/data-0}, {name: tmp, mountPath: /tmp}, {name: provider, mountPath: /provider}]
  volumes:
    - {name: data, persistentVolumeClaim: {claimName: data-0-shop-pool-0}}
    - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 5Mi}}
    - {name: provider, configMap: {name: provider}}
