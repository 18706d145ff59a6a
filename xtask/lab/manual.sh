# The set-ups in which the manual's sessions run. A page begins with `<!-- $ given NAME... -->`.
# The shell is that of the user `me` on a throwaway machine with systemd, Docker, Compose, sshd, sudo, kcat, jq and openssl.

# On a busy machine a freeze would be tried again, with a warning that no page shows.
export KBO_LIMITS_FREEZE_MS=1000
# Nor does a page show the warning of a disk that is more than four fifths full.
export KBO_STORAGE_WARN_FREE_PERCENT=0

given() {
  cd
  sudo sh -c 'systemctl stop "kbo-*.timer" "kafka.servic[e]" "s3.servic[e]"
    rm -rf /etc/kbo /backup /etc/systemd/system/kbo-* /etc/systemd/system/kafka.service /etc/cron.d/kbo-* /srv/* /var/lib/kbo/certs \
      /var/lib/prometheus /etc/systemd/system/*.wants/k[ba]*; systemctl daemon-reload'
  sudo find ~ -mindepth 1 -maxdepth 1 ! -name shop ! -name .ssh -exec rm -rf {} +
  # A start of Kafka takes longer than most pages, so the shop stays if it is as it was made.
  if [ "$1" != shop ] || ! is_as_made; then
    docker ps -aq | xargs -r docker rm -fv
    docker volume prune -af
    docker network prune -f
    sudo rm -rf shop
  fi
  sudo install -d -o me /etc/kbo /backup /srv
  for part; do "given_$part" || return; done
}

# No container runs, and the shell is in the home folder.
given_nothing() { :; }

# The Compose project of the tutorial runs, and the shell is in its folder ~/shop. The container is shop-kafka-1, on localhost:9092.
# There is no kbo.toml and no backup. `kafka` is the tutorial's function: `kafka topics --list`, `kafka get-offsets --topic orders`.
given_shop() {
  kafka() { docker compose exec -T kafka /opt/kafka/bin/kafka-"$1".sh --bootstrap-server localhost:9092 "${@:2}"; }
  mkdir -p shop && cd shop && sudo find . -mindepth 1 -delete
  cp /usr/share/lab/compose.yaml .
  [ -n "$(docker ps -q)" ] && return
  docker compose up -d && fill localhost:9092 && state >/tmp/as-made
}

# After `shop`: ~/shop/kbo.toml describes the cluster `shop`, and its store is /backup/store.
given_toml() { kbo init --name shop --cold /backup/store --out kbo.toml; }

# After any cluster: there is one instant backup, which needs no start of Kafka.
given_backup() { kbo backup --instant; }

# Three combined nodes kafka-1 to kafka-3, as containers that kbo reaches over SSH at root@10.0.0.21 to 10.0.0.23. Topics have three
# replicas. /etc/kbo/kbo.toml describes the cluster `dev` with its containers, and its store is /backup/store. Node N has its data in
# /srv/kafka-N/data and its configuration in /srv/kafka-N/config. All three addresses are of this one machine.
given_vms() {
  cat >/etc/kbo/kbo.toml <<END
[cluster]
name = "dev"
id = "AkU3OEVBNTcwNTJENDM2Qg"

[storage]
cold = "/backup/store"

[ssh]
key = "/home/me/.ssh/id_ed25519"
known_hosts = "/home/me/.ssh/known_hosts"

[defaults.container]
image = "apache/kafka"
network = "host"
END
  for n in 1 2 3; do
    sudo install -d -o 1000 /srv/kafka-$n/{config,data}
    sudo tee /srv/kafka-$n/config/server.properties <<END
process.roles=broker,controller
node.id=$n
controller.quorum.voters=1@10.0.0.21:9093,2@10.0.0.22:9093,3@10.0.0.23:9093
listeners=PLAINTEXT://10.0.0.2$n:9092,CONTROLLER://10.0.0.2$n:9093
controller.listener.names=CONTROLLER
log.dirs=/var/lib/kafka/data
default.replication.factor=3
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
END
    printf '\n[[node]]\nname = "kafka-%s"\nrole = "combined"\nhost = "10.0.0.2%s"\nconfig = "/srv/kafka-%s/config"\ndata = "/srv/kafka-%s/data"\n' \
      $n $n $n $n >>/etc/kbo/kbo.toml
  done
  kbo format && kbo run && fill 10.0.0.21:9092
}

# One combined node runs as kafka.service at root@10.0.0.21, from /opt/kafka, with its data in /srv/kafka/data. There is no kbo.toml.
given_service() {
  [ -d /opt/kafka ] || docker run --rm -u 0 apache/kafka tar -c /opt/kafka /usr/share/lab/tool /usr/lib/jvm /etc/java-17-openjdk | sudo tar -xC /
  sudo ln -sf /usr/lib/jvm/*/bin/java /usr/local/bin || true
  sudo mkdir -p /srv/kafka/data
  sudo sed -i 's|^log.dirs=.*|log.dirs=/srv/kafka/data|; s|PLAINTEXT://localhost|PLAINTEXT://10.0.0.21|' /opt/kafka/config/server.properties
  sudo /opt/kafka/bin/kafka-storage.sh format -t AkU3OEVBNTcwNTJENDM2Qg -c /opt/kafka/config/server.properties
  printf '[Service]\nExecStart=/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties\nTimeoutStopSec=420\n[Install]\nWantedBy=multi-user.target\n' |
    sudo tee /etc/systemd/system/kafka.service
  sudo systemctl enable --now kafka.service && fill 10.0.0.21:9092
}

# An S3 server answers at https://s3.example.org. It has the empty bucket `backups`, and the key EXAMPLEKEY with the secret example-secret.
given_bucket() {
  mkdir -p /srv/s3/data/backups
  certificate s3.example.org /srv/s3/tls
  sudo cp /srv/s3/tls.crt /usr/local/share/ca-certificates/s3.crt && sudo cp /srv/s3/tls.ca /usr/local/share/ca-certificates/ca.crt
  sudo update-ca-certificates --fresh
  grep -q s3.example.org /etc/hosts || echo 127.0.0.1 s3.example.org | sudo tee -a /etc/hosts
  sudo systemd-run --collect --unit s3 -E ROOT_ACCESS_KEY=EXAMPLEKEY -E ROOT_SECRET_KEY=example-secret \
    versitygw --quiet --port 127.0.0.1:443 --cert /srv/s3/tls.crt --key /srv/s3/tls.key posix /srv/s3/data
  eventually bash -c '</dev/tcp/127.0.0.1/443'
}

# /srv/certificates has a wildcard certificate for *.example.org as an ACME client leaves it, and /etc/kbo/keystore-password a password.
given_certificates() {
  mkdir -p /srv/certificates
  certificate '*.example.org' /srv/certificates/wildcard.example.org-ACME
  (umask 077 && echo example-password >/etc/kbo/keystore-password)
}

# In place of `given`: one pod runs in the namespace `shop`. kubectl is the administrator's, and kbo runs as the user `me`, who has no rights yet.
given_namespace() {
  unset "${!XDG_@}"
  export HOME=/home/me
  mkdir -p ~ && cd && sed 's/"user":{/&"as":"me",/' "$KUBECONFIG" >me.conf
  kbo() { KUBECONFIG=~/me.conf "$PROGRAM" "$@"; }
  install_chart AkU3OEVBNTcwNTJENDM2Qg && fill "$broker"
}

# The namespace is deleted, and installed again with kbo's rights and another cluster id.
lose_namespace() {
  kubectl -n shop delete statefulset kafka && kubectl -n shop delete pods --all --now && kubectl delete namespace shop &&
    install_chart a2JvLWxhYi1vdGhlci1pZA && kbo role --namespace shop | kubectl apply -f - &&
    kubectl -n shop create rolebinding kbo-users --role kbo --user me
}

install_chart() {
  broker=kafka-0.kafka.shop.svc.cluster.local:9092
  ID=$1 CHART=lone "$CHECKOUT/xtask/lab/kubernetes/cluster.sh" install shop && await_kafka
}

# NAME PREFIX: writes PREFIX.key, PREFIX.crt and PREFIX.ca.
certificate() {
  openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj '/CN=Example CA' -keyout /tmp/ca.key -out "$2.ca"
  openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj "/CN=$1" -CA "$2.ca" -CAkey /tmp/ca.key -keyout "$2.key" -out "$2.crt" \
    -addext "subjectAltName=DNS:$1" -addext basicConstraints=CA:false
}

# Each cluster has the topic `orders` with 1,000 records and `payments` with 200, in one partition each. The group `billing` has read `orders`.
fill() {
  broker=$1
  await_kafka
  produce orders 1 1000 && produce payments 1 200 && timeout 90 kcat -b "$broker" -G billing -X auto.offset.reset=earliest -qe orders >/dev/null
}

await_kafka() { eventually eval 'kcat -L -m 1 -b ${broker:-localhost:9092} | grep -q "broker [0-9]"'; }

# TOPIC FIRST LAST: writes the records {"id":FIRST} to {"id":LAST}.
produce() { seq "$2" "$3" | sed 's/.*/&:{"id":&}/' | timeout 90 kcat -b "${broker:-localhost:9092}" -P -K: -t "$1"; }

# TOPIC COUNT: fails unless a consumer reads that many records.
has() { [ "$(timeout 90 kcat -b "${broker:-localhost:9092}" -Cqe -t "$1" | wc -l)" = "$2" ]; }

# N: node kafka-N of `vms` loses its data, as if it had got a new disk.
lose_disk() { docker kill "kafka-$1" && sudo find "/srv/kafka-$1/data" -mindepth 1 -delete; }

# N: node kafka-N of `vms` loses its container and all its files, as if it had got a new machine.
lose_machine() { docker rm -fv "kafka-$1" && sudo find "/srv/kafka-$1" -mindepth 1 -delete; }

# Waits until kbo allows the next instant backup.
rest() { sleep 10; }

eventually() { for _ in $(seq 240); do "$@" && return; sleep 0.5; done; false; }

state() {
  docker ps -a --format '{{.ID}} {{.State}}'
  docker exec shop-kafka-1 ls /var/lib/kafka | cat
  sudo ls /var/lib/docker/volumes/*/
  kcat -L -m 2 -b localhost:9092 | grep '^  topic' | grep -v '"__' | sort
  kcat -Q -m 2 -b localhost:9092 -t orders:0:-1 -t payments:0:-1 | sort
}

is_as_made() { [ -f /tmp/as-made ] && state | cmp -s /tmp/as-made; }

# FILE: adds the TOML of the standard input to a file. A key goes into its table, in place of the same key there.
merge() {
  awk 'FNR == 1 { table = "" } /^\[/ { table = $1 } { key = table " " $1 }
    NR == FNR && /^\[/ { order[++tables] = table }
    NR == FNR { if (!/^\[/) lines[table] = lines[table] $0 "\n"; if ($2 == "=") replaced[key]; next }
    !(key in replaced) { print }
    /^\[[^[]/ && table in lines { printf "%s", lines[table]; delete lines[table] }
    END { for (n = 1; n <= tables; n++) if (order[n] in lines) printf "\n%s\n%s", order[n], lines[order[n]] }' - "$1" >/tmp/merged
  cat /tmp/merged >"$1"
}
