# A machine without a container engine: Debian with systemd and sshd, Apache's tarball in /opt/kafka, and Confluent's packages.
# DEBIAN is for another release.
ARG BASE
ARG DEBIAN=$BASE
FROM $BASE AS kafka
FROM $DEBIAN
USER root
COPY common/steps.sh /usr/share/lab/
RUN . /usr/share/lab/steps.sh; install_systemd mount openssh-server sudo $(command -v java >/dev/null || echo default-jre-headless); \
    ln -s ../ssh.service /lib/systemd/system/multi-user.target.wants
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
