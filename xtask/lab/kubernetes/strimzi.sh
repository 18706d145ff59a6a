# What Strimzi's operator would create before its pod. cluster.sh reads this file.
cd "$S"
admin apply -f - <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: strimzipodsets.core.strimzi.io}
spec: {group: core.strimzi.io, scope: Namespaced, names: {kind: StrimziPodSet, plural: strimzipodsets},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}
END
await admin get strimzipodsets
OWNER=$(printf 'apiVersion: core.strimzi.io/v1\nkind: StrimziPodSet\nmetadata: {name: shop-pool}\n' | admin -n strimzi create -f - -o 'jsonpath={.metadata.uid}')
key cluster-ca /CN=cluster-ca
key shop-pool-0 /CN=shop-kafka -CA cluster-ca.crt -CAkey cluster-ca.key -addext basicConstraints=CA:FALSE \
  -addext subjectAltName=DNS:shop-pool-0.kafka.strimzi.svc.cluster.local
admin -n strimzi create secret generic shop-pool-0 --from-file shop-pool-0.crt --from-file shop-pool-0.key
admin -n strimzi create secret generic shop-cluster-ca-cert --from-file cluster-ca.crt
admin -n strimzi create serviceaccount shop-kafka
admin -n strimzi create role shop-kafka --verb get --resource secrets
admin -n strimzi create rolebinding shop-kafka --role shop-kafka --serviceaccount strimzi:shop-kafka
javac --release 17 -proc:none -cp "$JARS/*" -d . "${SELF%/*}/KubernetesSecretConfigProvider.java"
admin -n strimzi create configmap provider --from-file KubernetesSecretConfigProvider.class
