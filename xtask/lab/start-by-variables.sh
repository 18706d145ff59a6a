#!/bin/sh
# Starts Kafka as the image apache/kafka does: Apache's own class turns the KAFKA_* variables into properties, and formats an empty disk
# with CLUSTER_ID. It ends the container if the disk has another id.
set -eu
export CLUSTER_ID="${CLUSTER_ID:-5L6g3nShT-eMCtK--X86sw}"
libs=$(echo /opt/kafka/libs/*.jar | tr ' ' :)
java="java -XX:SharedArchiveFile=/opt/kafka/kafka.jsa -Xms128m -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:+ExitOnOutOfMemoryError
  -Dlog4j2.configurationFile=/etc/kafka/docker/log4j2.properties -Dlog4j.configuration=file:/etc/kafka/docker/log4j.properties -cp $libs"
if ! said=$($java kafka.docker.KafkaDockerWrapper setup --default-configs-dir /etc/kafka/docker \
  --mounted-configs-dir /mnt/shared/config --final-configs-dir /opt/kafka/config 2>&1); then
  case "$said" in
    *"already formatted"*) ;;
    *) echo "$said" && exit 1 ;;
  esac
fi
exec $java ${KAFKA_OPTS:-} kafka.Kafka /opt/kafka/config/server.properties
