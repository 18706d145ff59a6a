# A contributor's machine with nothing but what the README asks for. `me` may use sudo with a password, and `guest` has no rights.
ARG DEBIAN
FROM $DEBIAN
COPY common/steps.sh machine/boot /usr/share/lab/
RUN . /usr/share/lab/steps.sh; install_systemd mount sudo git ca-certificates gcc libc6-dev make perl; \
    useradd -m -s /bin/bash -u 1500 -G sudo me; echo me:me | chpasswd; useradd -m -s /bin/bash -u 1600 guest; chmod 755 /root
VOLUME /home /srv /tmp
ENV container=docker
STOPSIGNAL SIGKILL
ENTRYPOINT ["/usr/share/lab/boot"]
