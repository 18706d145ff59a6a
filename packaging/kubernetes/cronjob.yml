# Nightly backups to a bucket, from inside the cluster. It needs the Role of `kbo role`, the ConfigMap kbo with kbo.toml, and the Secret
# kbo with the repository's password and the bucket's key.
apiVersion: v1
kind: PersistentVolumeClaim
# It keeps the journals, so that the next night's backup can undo one that was killed.
metadata: {name: kbo-journals}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: kbo-backup}
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  # A backup that has missed the night must not stop Kafka by day.
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          serviceAccountName: kbo
          restartPolicy: Never
          # Each night's pod is the same central machine, and undoes what the last one has left.
          hostname: kbo-backup
          # Time to bring the nodes back if this pod is deleted.
          terminationGracePeriodSeconds: 600
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            fsGroup: 1000
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: kbo
              image: kbo-kubectl:1
              # A stop can lose records written without acks=all. If your pods can be frozen, write --instant here.
              args: [backup, --cold]
              env:
                - {name: HOME, value: /backups}
                - {name: KBO_STORAGE_COLD, value: /backups/store}
                - {name: KBO_STORAGE_PASSWORD_FILE, value: /run/kbo/password}
                - {name: AWS_ACCESS_KEY_ID, valueFrom: {secretKeyRef: {name: kbo, key: AWS_ACCESS_KEY_ID}}}
                - {name: AWS_SECRET_ACCESS_KEY, valueFrom: {secretKeyRef: {name: kbo, key: AWS_SECRET_ACCESS_KEY}}}
              securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
              volumeMounts:
                - {name: journals, mountPath: /backups}
                - {name: config, mountPath: /etc/kbo}
                - {name: password, mountPath: /run/kbo}
          volumes:
            - {name: journals, persistentVolumeClaim: {claimName: kbo-journals}}
            - {name: config, configMap: {name: kbo}}
            - {name: password, secret: {secretName: kbo, defaultMode: 0440, items: [{key: password, path: password}]}}
