# A machine with the engines of a Debian release: Docker with the containerd image store and, in PACKAGES, Podman and what rootless
# engines need. `dev` is in the group docker, and `rootless` has engines of its own.
ARG DEBIAN
FROM $DEBIAN
ARG PACKAGES
COPY common/steps.sh machine/boot /usr/share/lab/
RUN . /usr/share/lab/steps.sh; install_systemd docker.io docker-cli iproute2 kcat $PACKAGES; \
    useradd -m -s /bin/bash -u 1500 -G docker dev; useradd -m -s /bin/bash -u 1600 rootless; \
    mkdir -p /etc/docker ~rootless/.config/docker /etc/containers/containers.conf.d; \
    echo '{"features": {"containerd-snapshotter": true}}' | tee /etc/docker/daemon.json ~rootless/.config/docker/daemon.json; \
    chown -R rootless: ~rootless; \
    # A host that has bound its controllers to cgroup v1 leaves none for v2.
    printf '[containers]\npids_limit=0\n' >/etc/containers/containers.conf.d/lab.conf
# An overlay cannot be the upper layer of another.
VOLUME /var/lib/docker /var/lib/containerd /var/lib/containers /home /srv
ENV container=docker
STOPSIGNAL SIGKILL
ENTRYPOINT ["/usr/share/lab/boot"]
