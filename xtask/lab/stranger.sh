#!/bin/bash
# The steps of `cargo xtask stranger`, which run as root on the stranger's machine. /lent has the checkout, the build folders and the
# toolchain. They get a layer for writing at their own paths, so that nothing has to be compiled again.
#   stranger.sh STEP CHECKOUT RUST CARGO_HOME TARGET BUILD
set -euo pipefail
step=$1 checkout=$2 rust=$3 cargo_home=$4 target=$5 build=$6
fail() { echo "stranger: $*" >&2; exit 1; }

# What a run must leave as it was.
state() {
  dpkg-query --show
  find /etc /usr/local /usr/sbin /var/spool -printf '%p %m %U %l\n' -type f -exec cksum {} + | sort
  ls -A / /var/lib /sys/class/net
  find /sys/fs/cgroup -name '*kbo*' -prune -print -o -name docker -prune -print
  cat /proc/sys/net/ipv4/ip_forward /proc/1/mounts
  grep -h ' 0A ' /proc/net/tcp* || true
  pgrep -a 'docker|containerd|sshd|java|cron|slirp|xtask|kbo' || true
  find "$checkout" -uid 0
}
is_unchanged() {
  for _ in $(seq 60); do state 2>&1 | cmp -s /srv/before - && return; sleep 1; done
  state | diff /srv/before - || fail "the machine has changed"
}
hand_to() { chown -Rh "$1" "$checkout" "$cargo_home" "$target" "$build"; }
as() {
  rm -f /tmp/asked
  (cd "$checkout"; umask 002; setpriv --reuid="$1" --regid="$1" --init-groups setsid --wait env --default-signal HOME="/home/$1" \
    PATH="$rust/bin:/usr/bin" CARGO_HOME="$cargo_home" CARGO_TARGET_DIR="$target" CARGO_BUILD_BUILD_DIR="$build" \
    SUDO_ASKPASS=/srv/askpass sh -c "$2") 2>&1 | tee /srv/said
}
has_said() { grep -q "$1" /srv/said || fail "the output lacks: $1"; }
has_asked_once() { [ "$(wc -l </tmp/asked)" = 1 ] || fail "sudo has not asked exactly once"; }
# A command of the README's first screen.
readme() { sed -n "s/^    \(cargo xtask $1\) *#.*/\1/p" "$checkout/README.md" | grep .; }

case $step in
arrival)
  [ -e /sys/fs/cgroup/cgroup.controllers ] && ! command -v micromamba docker || fail "this is not a bare machine"
  for path in "$checkout" "$rust" "$cargo_home/registry" "$target" "$build"; do
    [ ! -e "$path" ] || continue
    layer=$(mktemp -d -p /srv)
    mkdir -p "$path" "$layer"/{upper,work}
    mount -t overlay -o "metacopy=on,lowerdir=/lent$path,upperdir=$layer/upper,workdir=$layer/work" overlay "$path"
  done
  for number in $(seq 0 31); do mknod -m 600 "/dev/loop$number" b 7 "$number"; done
  cp /lent/etc/ssl/certs/ca-certificates.crt /etc/ssl/certs
  printf '#!/bin/sh\necho >>/tmp/asked; echo me\n' >/srv/askpass
  chmod +x /srv/askpass
  hand_to me
  state >/srv/before ;;
interruptions)
  for signal in INT KILL; do
    as me 'cargo xtask test --suite ssh' &
    until pgrep -f 'kbo-agent' >/dev/null; do kill -0 $! || fail "the journey has not begun"; sleep 0.2; done
    kill -$signal -- "-$(ps -o pgid= -p "$(pgrep -u me -x xtask)" | tr -d ' ')"
    wait $! && fail "the interrupted run has passed"
    is_unchanged
  done ;;
demo)
  as me "$(readme demo)"
  has_said 'restored and served'
  has_asked_once ;;
test)
  as me "$(readme test)"
  for suite in single docker ssh; do has_said "^\(ok\|IN PART\) .*tests, $suite"; done
  has_said '^NOT RUN .*kubernetes'
  has_asked_once ;;
clean)
  as me 'cargo xtask lab clean'
  [ -z "$(find ~me -uid 0 -o -name kbo-lab)" ] || fail "the cache is still there" ;;
guest)
  hand_to guest
  as guest "$(readme demo)" && fail "the demo has run without rights"
  has_said 'needs sudo, or a Docker'
  as guest "$(readme test)"
  has_said '^NOT RUN .*tests, ssh'
  hand_to me ;;
esac
is_unchanged
