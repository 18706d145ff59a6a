#!/bin/bash
# The part of the sandbox that is root on the host. It boots the sandbox, and removes it once its task has ended or xtask is gone.
#   keeper.sh run CACHE RUN SHARED...      keep a sandbox with its files in the folder RUN
#   keeper.sh start CACHE RUN SHARED...    the same in the background
#   keeper.sh clean CACHE                  empty the cache folder
#   keeper.sh docker COMMAND CACHE ...     any of these, for a user who may use Docker
set -euo pipefail
command=$1 here=${0%/*}
shift

if [ "$command" = docker ]; then
  # The image is empty, so that no registry is needed. The container gets the host's programs.
  image=$(tar --create --files-from=/dev/null | docker import -)
  trap 'docker rmi "$image" >/dev/null' EXIT
  options=(--rm --network=host --cgroupns=host --log-driver=none --tmpfs=/tmp:exec --label=kbo.lab
    --cap-add={SYS_ADMIN,NET_ADMIN,SYS_PTRACE,DAC_READ_SEARCH,LINUX_IMMUTABLE} --security-opt={seccomp,apparmor,systempaths}=unconfined)
  for path in /usr /bin /sbin /lib /lib64 /etc/apt /etc/alternatives "$here"; do
    [ ! -e "$path" ] || options+=(--volume="$path:$path:ro")
  done
  for path in /dev /sys/fs/cgroup "$2" "${@:4}"; do options+=(--volume="$path:$path"); done
  docker run "${options[@]}" "$image" bash "$0" "$@"
  exit
fi

cache=$1
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8
umask 022
shopt -s nullglob
cd /

hierarchies() {
  if [ -e /sys/fs/cgroup/cgroup.controllers ]; then echo /sys/fs/cgroup; return; fi
  for one in /sys/fs/cgroup/*; do [ -L "$one" ] || [ ! -e "$one/cgroup.procs" ] || echo "$one"; done
}
cgroup_of() { echo "kbo-lab-$(cksum <<<"$1" | cut -d' ' -f1)"; }
# An interrupted test may have left a file immutable.
remove() { rm -rf --one-file-system "$@" 2>/dev/null || { chattr -Rf -i "$@" || true; rm -rf --one-file-system "$@"; }; }

# Removes all of a run but its files, which are there to look at.
sweep() {
  for hierarchy in $(hierarchies); do
    group=$hierarchy/$(cgroup_of "$1")
    for _ in $(seq 600); do
      [ -d "$group" ] || break
      # In cgroup v1 a frozen process does not die.
      find "$group" -name freezer.state -exec sh -c 'echo THAWED | tee "$@"' - {} + &>/dev/null || true
      find "$group" -depth -type d -delete 2>/dev/null || sleep 0.1
    done
    [ ! -d "$group" ] || { echo "the processes in the cgroup $group do not end" >&2; exit 1; }
  done
  remove "$1/disk"
}

if [ "$command" = clean ]; then
  for run in "$cache"/run-*; do
    exec {busy}<"$run/busy"
    flock --wait 60 $busy || { echo "a lab is running, with its files in $run; end its command first" >&2; exit 1; }
    sweep "$run"
  done
  remove "$cache"/{run,system}-*
  exit
fi

run=$2
shift 2
exec 9<"$run/busy" 8<"$run/line/alive"
flock 9
system=$cache/system-$(cat "$here/system.sh" "$here/../pom.xml" "$run/line/ca.crt" | cksum | cut -d' ' -f1)
mkdir -p -m 700 "$system"
exec 7<"$system"
flock --shared 7
touch "$system"
[ -e "$system/complete" ] || echo "lab: installing a Debian into $cache (takes some minutes, once)" >&2

keep() {
  exec </dev/null >>"$run/log" 2>&1
  # Other commits may have another Debian. It goes after a week without use.
  find "$cache"/system-* -maxdepth 0 -mtime +7 -exec flock --nonblock {} rm -rf --one-file-system {}/complete {} \;
  sweep "$run"
  remove "$run/files"
  mkdir -m 700 "$run/disk"
  {
    apt-config dump | grep -iE '^Acquire::(https?::Proxy(::[^ ]+)?|Check-Valid-Until|Check-Date) ' || true
    echo 'APT::Install-Recommends "false"; Acquire::Languages "none"; Acquire::Retries "3";'
  } >"$run/line/apt.conf"
  mapfile -d '' proxies <"$run/line/proxies"
  # In cgroup v2 the second level gets no controllers. With them, the root of the sandbox could hold no process, unlike that of a machine.
  cgroup=$(cgroup_of "$run")/sandbox
  (
    for hierarchy in $(hierarchies); do
      for group in "${cgroup%/*}" "$cgroup"; do
        mkdir "$hierarchy/$group"
        [ ! -e "$hierarchy/cpuset.mem_exclusive" ] || cp "$hierarchy"/cpuset.{cpus,mems} "$hierarchy/$group"
      done
      echo 0 >"$hierarchy/$cgroup/cgroup.procs"
    done
    # Otherwise the lints, which run outside, would weigh as much as all clusters together.
    [ ! -d /sys/fs/cgroup/cpu ] || echo 4096 >"/sys/fs/cgroup/cpu/${cgroup%/*}/cpu.shares"
    ulimit -n 65536 2>/dev/null || ulimit -n hard
    exec env -i PATH="$PATH" "${proxies[@]}" setpriv --pdeathsig=KILL unshare --mount --pid --uts --ipc --cgroup --kill-child --mount-proc \
      bash "$here/boot.sh" "$system" "$run" "$cgroup" "$@" 7<&- 8<&- 9<&-
  ) &
  sandbox=$! is_ending=false
  trap 'is_ending=true' TERM
  # xtask holds this lock for as long as it lives. A task that runs notices its end too, and gets a moment to thaw its disks.
  while kill -0 $sandbox 2>/dev/null; do
    if $is_ending || flock --wait 0.2 8; then
      [ ! -e "$run/disk/layer" ] || timeout 20 tail --pid=$sandbox -s 0.1 -f /dev/null || true
      kill -KILL $sandbox 2>/dev/null || true
    fi
  done
  # What the task has written into its user's folders belongs to that user.
  [ -O "$run" ] || for path in "$run/files" "$@"; do
    [ "$path" = "$run/files" ] || [ "$(stat -Lc %u "$path")" = "$(stat -c %u "$run")" ] || continue
    find "$path" -xdev -path "$cache" -prune -o -uid 0 -cnewer "$run/line/alive" -exec chown --no-dereference --reference="$run" {} + || true
  done
  sweep "$run"
}

if [ "$command" = run ]; then
  keep "$@"
else
  # In a process group of its own, neither Ctrl-C nor the end of sudo reaches it.
  trap '' HUP
  set -m
  (set +m; keep "$@") &
fi
