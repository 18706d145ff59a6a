# A machine without a container engine: Debian with systemd and sshd, Apache's tarball in /opt/kafka, and Confluent's packages.
# Every unit that could touch the host is masked. DEBIAN is for a BASE that was pulled, and is no Debian.
ARG BASE
ARG DEBIAN=$BASE
FROM $BASE AS kafka
FROM $DEBIAN
USER root
RUN set -e; mkdir -p /var/lib/apt/lists/partial /var/cache/apt/archives/partial /usr/share/man/man1; apt-get -qq update; \
    DEBIAN_FRONTEND=noninteractive apt-get -qq install --no-install-recommends \
        systemd dbus dbus-user-session libpam-systemd openssh-server sudo procps openjdk-17-jre-headless >/dev/null; \
    rm -rf /var/lib/apt/lists /var/cache/apt /etc/systemd/system/*.wants /lib/systemd/system/*.wants /lib/systemd/system-generators/*; \
    mkdir /lib/systemd/system/multi-user.target.wants; \
    for unit in systemd-journald.service dbus.socket dbus.service ssh.service systemd-logind.service systemd-user-sessions.service timers.target; do \
        ln -s ../$unit /lib/systemd/system/multi-user.target.wants; done; \
    systemctl -q mask systemd-udevd getty@ console-getty autovt@ systemd-sysctl systemd-binfmt systemd-modules-load modprobe@ \
        systemd-timesyncd systemd-remount-fs; \
    : >/etc/machine-id
COPY --from=kafka /opt/kafka /opt/kafka
COPY common /usr/share/lab
COPY machine/*.service /lib/systemd/system/
COPY machine/boot /usr/share/lab/
RUN . /usr/share/lab/steps.sh; link_tools /opt/kafka/bin .sh; link_tools /usr/bin ""; \
    ln -s /opt/kafka/libs /usr/share/java/kafka; rm -rf /opt/kafka/config /etc/kafka /var/lib/kafka; \
    useradd -r -u 990 kafka; groupadd -r confluent; useradd -r -u 991 -g confluent cp-kafka; useradd -m -u 1500 -p '*' ops; \
    echo 'ops ALL=(root) NOPASSWD: /usr/bin/sh -c *, /var/lib/kbo/kbo-agent-*' >/etc/sudoers.d/ops
ENV container=docker
STOPSIGNAL SIGKILL
ENTRYPOINT ["/usr/share/lab/boot"]
