# What the look-alikes share, while they are built and when they start.
set -eu

fail() { echo "$*" >&2; exit 1; }
required() { [ -n "$(printenv "$1")" ] || fail "$1 is required"; }
writable() { [ -w "$1" ] || fail "$1 is not writable"; }

# DIRECTORY SUFFIX
link_tools() {
  mkdir -p "$1"
  for tool in run-class server-start storage topics get-offsets console-producer console-consumer; do
    ln -sf /usr/share/lab/tool "$1/kafka-$tool$2"
  done
}

# Installs systemd and these packages. Every unit that could touch the host is masked.
install_systemd() {
  mkdir -p /var/lib/apt/lists/partial /var/cache/apt/archives/partial /usr/share/man/man1
  apt-get -qq update
  DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Options::=--force-unsafe-io install --no-install-recommends \
    systemd dbus dbus-user-session libpam-systemd procps passwd "$@" >/dev/null
  rm -rf /var/lib/apt/lists /var/cache/apt /etc/systemd/system/*.wants /lib/systemd/system/*.wants /lib/systemd/system-generators/*
  mkdir /lib/systemd/system/multi-user.target.wants
  for unit in systemd-journald.service dbus.socket dbus.service systemd-logind.service systemd-user-sessions.service timers.target; do
    ln -s ../$unit /lib/systemd/system/multi-user.target.wants
  done
  systemctl -q --force mask systemd-udevd getty@ console-getty autovt@ systemd-sysctl systemd-binfmt systemd-modules-load modprobe@ \
    systemd-timesyncd systemd-remount-fs tmp.mount
  : >/etc/machine-id
}

add_appuser() {
  if ! grep -q ^appuser: /etc/passwd; then
    echo appuser:x:1000:1000::/home/appuser:/bin/bash >>/etc/passwd
    echo appuser:x:1000: >>/etc/group
  fi
}

# Prints the path of the secret that a variable names.
secret() {
  required "$1"
  ls "/etc/kafka/secrets/$(printenv "$1")"
}

# Apache and Confluent derive these variables at each start, so the engine knows none of them.
derive() {
  advertised=${KAFKA_ADVERTISED_LISTENERS:-}
  if [ "${KAFKA_PROCESS_ROLES:-}" = controller ]; then
    [ -z "$advertised" ] || fail "KAFKA_ADVERTISED_LISTENERS is not supported on a controller"
    unset KAFKA_ADVERTISED_LISTENERS
  elif [ -z "${KAFKA_LISTENERS:-}" ] && [ -n "$advertised" ]; then
    export KAFKA_LISTENERS="$(echo "$advertised" | sed 's|://[^:]*:|://0.0.0.0:|g')"
  fi
  set -a
  case $advertised in *SSL://*)
    KAFKA_SSL_KEYSTORE_LOCATION=$(secret KAFKA_SSL_KEYSTORE_FILENAME)
    KAFKA_SSL_KEYSTORE_PASSWORD=$(cat "$(secret KAFKA_SSL_KEYSTORE_CREDENTIALS)")
    KAFKA_SSL_KEY_PASSWORD=$(cat "$(secret KAFKA_SSL_KEY_CREDENTIALS)")
    case ${KAFKA_SSL_CLIENT_AUTH:-} in required | requested)
      KAFKA_SSL_TRUSTSTORE_LOCATION=$(secret KAFKA_SSL_TRUSTSTORE_FILENAME)
      KAFKA_SSL_TRUSTSTORE_PASSWORD=$(cat "$(secret KAFKA_SSL_TRUSTSTORE_CREDENTIALS)")
    esac
  esac
  set +a
  case $advertised in *SASL_*) required KAFKA_OPTS ;; esac
}

# Runs a command that formats. A disk with another cluster id or node id ends the container.
format() {
  said=$("$@" 2>&1) || case $said in
    *"already formatted"*) ;;
    *) echo "$said" && exit 1 ;;
  esac
}
