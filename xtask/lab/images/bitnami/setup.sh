#!/bin/bash
set -eu
cd /opt/bitnami/kafka/config
put() { sed -i "/^$1=/d" server.properties && echo "$1=$2" >>server.properties; }

for name in KAFKA_{LOG_DIRS,LISTENERS,ADVERTISED_LISTENERS,NODE_ID,PROCESS_ROLES,CONTROLLER_QUORUM_VOTERS,CONTROLLER_LISTENER_NAMES} \
  KAFKA_{LISTENER_SECURITY_PROTOCOL_MAP,INTER_BROKER_LISTENER_NAME}; do
  [ -z "${!name:-}" ] || export "KAFKA_CFG_${name#KAFKA_}=${!name}"
done

# Once for each container, not at a restart. A mounted server.properties wins over all variables.
mkdir -p /bitnami/kafka/data
[ -f server.properties ] || [ ! -d /bitnami/kafka/config ] || cp -Lr /bitnami/kafka/config/. .
if [ ! -f server.properties ]; then
  sed -E 's/^(process.roles|node.id|controller\.|.*listener)/#&/' server.properties.original >server.properties
  put log.dirs /bitnami/kafka/data
  for name in ${!KAFKA_CFG_@}; do
    put "$(echo "${name#KAFKA_CFG_}" | tr A-Z_ a-z. | sed -E 's/sasl\.(ssl|plaintext)/sasl_\1/')" "${!name}"
  done
  for store in keystore truststore; do
    [ -f certs/kafka.$store.jks ] || continue
    put ssl.$store.location "$PWD/certs/kafka.$store.jks"
    put ssl.$store.password "$KAFKA_CERTIFICATE_PASSWORD"
  done
fi

id=$(sed -n 's/^cluster.id=//p' /bitnami/kafka/data/meta.properties 2>/dev/null || true)
id=${id:-${KAFKA_CLUSTER_ID:-${KAFKA_KRAFT_CLUSTER_ID:-$(head -c 16 /dev/urandom | base64 | tr -d = | tr +/ AB)}}}
quorum=
if ! grep -q ^controller.quorum.voters= server.properties && grep -q '^process.roles=.*controller' server.properties; then
  quorum=${KAFKA_INITIAL_CONTROLLERS:+--initial-controllers=$KAFKA_INITIAL_CONTROLLERS}
  quorum=${quorum:---no-initial-controllers}
fi
kafka-storage.sh format --ignore-formatted "--cluster-id=$id" --config server.properties $quorum
