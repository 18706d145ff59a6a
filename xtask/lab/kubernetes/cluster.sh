#!/bin/bash
# A real one-node Kubernetes in namespaces of its own (net, mount, pid, uts, ipc, cgroup). Run it in the sandbox. It has no route outside.
#   cluster.sh tools           download the programs (conda-forge, Debian 13) into $KUBE_HOME
#   cluster.sh up              start
#   cluster.sh import TAG      take an image from Docker
#   cluster.sh install NAME    install $CHART.yml or NAME.yml with $IMAGE and the cluster id $ID into the new namespace NAME, on empty volumes
#   cluster.sh login CHART     write state/CHART.conf for kubectl, with the token of the service account `user` there
#   cluster.sh admin ARGS      kubectl as the cluster's administrator; state/bin/kubectl is the same for any user
#   cluster.sh net CMD...      run a command in the cluster's network, with its DNS
#   cluster.sh down            end everything, remove state and cgroups
set -euo pipefail
SELF=$(readlink -f "$0"); H=${KUBE_HOME:?a folder for the programs}; S=/var/lab/state; CG=kbo-kube; API=10.96.0.1
export PATH=$H/deb/usr/bin:$H/k8s/bin:$PATH
hierarchies() { awk '$3 ~ /^cgroup2?$/ && $2 ~ "^/sys/fs/cgroup/[^/]+$" {print $2}' /proc/mounts | sort -u; }
init_pid() { cat /proc/"$(cat "$S/pid")"/task/*/children | tr -d ' '; }
admin() { nsenter -t "$(init_pid)" -n kubectl --kubeconfig "$S/admin.conf" --cache-dir "$S/cache" "$@"; }
import() { nsenter -t "$(init_pid)" -m -n -p ctr -n k8s.io images import - >/dev/null; }
key() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$1.key" -out "$1.crt" -x509 -days 7 -subj "${@:2}" 2>/dev/null; }
is_whole() { [ ! -s "$S/ended" ] && { [ -z "${node:-}" ] || kill -0 "$node" 2>/dev/null; }; }
# While the cluster comes up, nothing is worth waiting for once one of its programs has ended.
await() { local said end=$((SECONDS + 360))
  until said=$("$@" 2>&1); do
    [ "$VERB" = down ] || is_whole || exit 1
    [ $SECONDS -lt $end ] || { printf 'timed out: %s\n%s\n' "$*" "$said" >&2; exit 1; }
    sleep 0.2
  done; }
# Shows the end of the log of what has ended first, or else of all programs. The logs outlast `down` among the lab's files.
explain() { local logs=("$S"/log/*.log) first
  if ! is_whole; then first=$(head -n 1 "$S/ended" 2>/dev/null || echo node); logs=("$S/log/$first.log"); echo "$first has ended"; fi
  tail --verbose -n 15 "${logs[@]}"
  mkdir -p "$LAB_FILES/failed/kubernetes"; cp "$S"/log/*.log "$_"; echo "the whole logs are in $LAB_FILES/failed/kubernetes"; }
VERB=${1:-}
case $VERB in
tools)
  MAMBA_ROOT_PREFIX=$H/mamba micromamba create -q -y -p "$H/k8s" -c conda-forge \
    kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 etcd cni-plugins runc coredns
  mkdir -p "$H"/apt/{lists/partial,cache/archives/partial} "$H/debs"; : > "$H/apt/status"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(cut -d' ' -f2 /etc/apt/sources.list) trixie main" > "$H/apt/sources.list"
  O=(-o Dir::Etc::SourceList="$H/apt/sources.list" -o Dir::Etc::SourceParts=/nonexistent -o Dir::State::Lists="$H/apt/lists"
     -o Dir::Cache="$H/apt/cache" -o Dir::State::status="$H/apt/status" -o APT::Sandbox::User=root)
  apt-get -q "${O[@]}" update; cd "$H/debs"; apt-get -q "${O[@]}" download containerd busybox-static tini
  for d in *.deb; do dpkg-deb -x "$d" "$H/deb"; done; touch "$H/complete";;
up) [ ! -e "$S" ] || { echo "run down first" >&2; exit 1; }
  mkdir -p "$S"/{bin,lib,log,cni,sysctl,cg,pv,pause/root/bin}; cd "$S"
  key ca /CN=lab
  key all /CN=admin/O=system:masters -CA ca.crt -CAkey ca.key -addext "subjectAltName=IP:$API" -addext basicConstraints=CA:FALSE
  openssl genrsa -out sa.key 2048 2>/dev/null
  cat > admin.conf <<E
{"apiVersion":"v1","kind":"Config","current-context":"lab","contexts":[{"name":"lab","context":{"cluster":"lab","user":"lab"}}],
 "clusters":[{"name":"lab","cluster":{"server":"https://$API","certificate-authority":"$S/ca.crt"}}],
 "users":[{"name":"lab","user":{"client-certificate":"$S/all.crt","client-key":"$S/all.key"}}]}
E
  cat > containerd.toml <<E
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri", "io.containerd.snapshotter.v1.aufs",
  "io.containerd.tracing.processor.v1.otlp", "io.containerd.internal.v1.tracing"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "lab.invalid/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$H/k8s/lib/cni"
conf_dir = "$S/cni"
E
  echo '{"cniVersion":"1.0.0","name":"lab","plugins":[{"type":"bridge","bridge":"cni0","isDefaultGateway":true,"ipMasq":false,
    "ipam":{"type":"host-local","subnet":"10.244.0.0/24"}}]}' > cni/10.conflist
  cat > kubelet.yaml <<E
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $API
authentication: {anonymous: {enabled: false}, x509: {clientCAFile: $S/ca.crt}}
cgroupDriver: cgroupfs
failCgroupV1: false
protectKernelDefaults: true
makeIPTablesUtilChains: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
volumePluginDir: /var/lib/volume-plugins
resolvConf: ""
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%"}
E
  printf '.:53 {\n bind 10.96.0.10\n kubernetes cluster.local {\n  kubeconfig %s\n  ttl %s\n }\n}\n' "$S/admin.conf" "1" > Corefile
  # The pause image is tini and busybox. It serves as a tool image too.
  cp "$H"/deb/usr/bin/{busybox,tini-static} pause/root/bin; ln -s busybox pause/root/bin/sh; tar -C pause/root -cf pause/layer.tar .
  echo '{"architecture":"amd64","os":"linux","config":{"User":"65535","Entrypoint":["/bin/tini-static","--","/bin/busybox","sleep","2147483647"]},
    "rootfs":{"type":"layers","diff_ids":["sha256:'"$(sha256sum < pause/layer.tar | cut -c1-64)"'"]}}' > pause/config.json
  echo '[{"Config":"config.json","RepoTags":["lab.invalid/pause:1"],"Layers":["layer.tar"]}]' > pause/manifest.json
  tar -C pause -cf pause.tar config.json manifest.json layer.tar
  ( for h in $(hierarchies); do mkdir "$h/$CG"
      [ "${h##*/}" != cpuset ] || for f in cpus mems; do cat "$h/cpuset.$f" > "$h/$CG/cpuset.$f"; done
      [ "${h##*/}" != memory ] || echo 8G > "$h/$CG/memory.limit_in_bytes"
      echo $BASHPID > "$h/$CG/cgroup.procs"
    done
    echo $BASHPID > pid
    exec setsid unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc --propagation private \
      tini-static -- "$SELF" node ) > log/node.log 2>&1 < /dev/null &
  node=$!; trap '[ $? = 0 ] || explain >&2' EXIT
  await test -e ready
  await admin get --raw /readyz
  import < pause.tar; echo 'nameserver 10.96.0.10' > resolv.conf
  printf '#!/bin/bash\nexec nsenter -t %s -n %q "$@"\n' "$(init_pid)" "$H/k8s/bin/kubectl" > bin/kubectl; chmod +x bin/kubectl
  await admin wait --for=condition=Ready node/node --timeout=1s; await admin get serviceaccount default; is_whole;;
import) docker --host unix:///var/run/docker.sock save "$2" | import;;
install) admin create namespace "$2"; admin label namespace "$2" pod-security.kubernetes.io/enforce=restricted
  # Local volumes belong to root, and the kubelet applies fsGroup to them, as with the disks of a cloud.
  for _ in 1 2 3 4 5; do name=pv-$RANDOM-$RANDOM; mkdir "$S/pv/$name"; cat <<E
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $name}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], local: {path: "$S/pv/$name"},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}
E
  done | admin create --validate=false -f -
  admin -n "$2" create serviceaccount user; await admin -n "$2" get serviceaccount default
  OWNER=; [ ! -e "${SELF%/*}/$2.sh" ] || . "${SELF%/*}/$2.sh"
  sed "s|@IMAGE@|$IMAGE|; s|@ID@|$ID|; s|@OWNER@|$OWNER|; s|@NAMESPACE@|$2|" "${SELF%/*}/${CHART:-$2}.yml" | admin -n "$2" create -f -;;
login) token=$(admin -n "$2" create token user --duration 24h)
  sed 's|"user":{"client-certificate[^}]*}|"user":{"token":"'"$token"'"}|' "$S/admin.conf" > "$S/$2.conf";;
node) cd "$S"; busybox hostname node; all=$(hierarchies)
  # Let go of other people's mounts, and show this node only its own cgroups.
  awk '$2 ~ "^(/run|/var/lib|/tmp)/" {print $2}' /proc/mounts | sort -r | while read -r m; do /bin/umount -l "$m" || true; done
  for h in $all; do mkdir "cg/${h##*/}"; mount --bind "$h/$CG" "cg/${h##*/}"; done
  umount -R -l /sys; mount -t sysfs -o ro sysfs /sys; mount -t tmpfs tmpfs /sys/fs/cgroup
  for h in $all; do mkdir "$h"; mount --move "cg/${h##*/}" "$h"; done
  mount -t tmpfs tmpfs /run; mount --bind lib /var/lib; mount --bind log /var/log
  # The kubelet would write these six settings, which belong to the whole machine. It gets files of its own.
  for p in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    f=sysctl/$(basename "${p%=*}"); echo "${p#*=}" > "$f"; mount --bind "$f" "/proc/sys/${p%=*}"; done
  # The kubelet ends if it may not read the kernel's log, as in a container of Docker. It only looks there for kills for lack of memory.
  mount --bind /dev/null /dev/kmsg
  mount --make-rshared /
  # No kube-proxy: the addresses of the API's service and of DNS are simply the node's.
  ip link set lo up; ip link add svc type bridge; ip addr add $API/32 dev svc; ip addr add 10.96.0.10/32 dev svc; ip link set svc up
  run() { env -i PATH="$PATH" HOME="$S" "$@" > "log/$1.log" 2>&1 || true; echo "$1" >> ended; }
  run etcd --data-dir /run/etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380 &
  run containerd --config containerd.toml &
  run kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address $API --advertise-address $API --secure-port 443 \
    --service-cluster-ip-range 10.96.0.0/24 --tls-cert-file all.crt --tls-private-key-file all.key --client-ca-file ca.crt \
    --kubelet-client-certificate all.crt --kubelet-client-key all.key --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://$API --service-account-key-file sa.key --service-account-signing-key-file sa.key --authorization-mode RBAC &
  touch ready; await kubectl --kubeconfig admin.conf --cache-dir cache get --raw /readyz
  run kube-controller-manager --kubeconfig admin.conf --leader-elect=false --secure-port 0 --root-ca-file ca.crt \
    --service-account-private-key-file sa.key --flex-volume-plugin-dir /var/lib/volume-plugins &
  run kube-scheduler --kubeconfig admin.conf --leader-elect=false --secure-port 0 &
  run kubelet --kubeconfig admin.conf --config kubelet.yaml --node-ip $API --hostname-override node &
  run coredns -conf Corefile &
  wait;;
admin) shift; admin "$@";;
net) shift; exec nsenter -t "$(init_pid)" -n unshare --mount sh -c 'mount --bind "$0" /etc/resolv.conf && exec "$@"' "$S/resolv.conf" "$@";;
down) cd /
  # The end of the first process of a pid namespace ends all others in it.
  if [ -e "$S/pid" ] && grep -qs ":/$CG\$" "/proc/$(cat "$S/pid")/cgroup"; then p=$(cat "$S/pid"); kill -9 "$(init_pid)"; await test ! -e "/proc/$p/ns/net"; fi
  for h in $(hierarchies); do [ ! -d "$h/$CG" ] || await find "$h/$CG" -depth -type d -delete; done
  rm -rf --one-file-system "$S";;
*) sed -n 2,10p "$0"; exit 2;;
esac
