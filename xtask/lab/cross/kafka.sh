#!/bin/bash -eu
# Starts Kafka on the emulated machine. The container borrows the machine's programs, since a whole image would take minutes to load.
mkdir -p /srv/{config,data}
{ cat /opt/server.properties; printf '%s\n' log.dirs=/srv/data advertised.listeners=PLAINTEXT://127.0.0.1:9092; } >/srv/config/server.properties
java=(/usr/lib/jvm/java-17-openjdk-arm64/bin/java -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp '/opt/libs/*')
"${java[@]}" kafka.tools.StorageTool format -t AkU3OEVBNTcwNTJENDM2Qg -c /srv/config/server.properties
tar -cC / etc/java-17-openjdk --no-recursion tmp | docker import - kafka
docker run -d --name kafka --network host -v /usr:/usr:ro -v /lib:/lib:ro -v /opt:/opt:ro -v /srv/config:/srv/config -v /srv/data:/srv/data \
  kafka "${java[@]}" kafka.Kafka /srv/config/server.properties
