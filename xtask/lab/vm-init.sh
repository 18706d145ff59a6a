#!/bin/sh
# The first process of a lab VM. It starts in new mount, pid, uts and network namespaces, and makes them look like a machine:
# with its own /etc, /data, /run, /root, /home, /tmp and /var/lib/docker, its own users and hosts, an sshd and a container engine.
#   vm-init.sh kbo-lab-vm NAME DIRECTORY memory|disk
set -eu
name=$2
dir=$3

hostname "$name"
# A VM has processors of its own, so its sshd does not queue behind the tests of other suites.
if [ -d /sys/fs/cgroup/cpu ]; then
    mkdir -p "/sys/fs/cgroup/cpu/vm-$name"
    echo 2048 >"/sys/fs/cgroup/cpu/vm-$name/cpu.shares"
    echo 0 >"/sys/fs/cgroup/cpu/vm-$name/cgroup.procs"
fi
# Mount the VM's directory below /run for now, because the following mounts may hide its original path.
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/vm /run/sshd /run/lock
mount --bind "$dir" /run/vm
# Mount all of /etc instead of single files: such a mount disappears when the machine replaces the file.
mount --bind /run/vm/etc /etc
mount --bind /run/vm/data /data
# Writing the files of the image to a disk and deleting them again takes longer than most cases.
case $4 in
    memory) mount -t tmpfs -o mode=711 tmpfs /var/lib/docker ;;
    *) mount --bind /run/vm/docker /var/lib/docker ;;
esac
mount --bind /run/vm/root /root
mount --bind /run/vm/home /home
mount --bind /run/vm/vartmp /var/tmp
mount --bind /run/vm/tmp /tmp
umount /run/vm

export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root
cd /
"$(command -v sshd)" -D -e -f /etc/kbo-lab/sshd_config &
# While the VM starts, the lab watches these processes.
echo $! >/run/services
# Set the cgroup driver, because with cgroup v2 the default needs systemd.
dockerd --bridge=none --iptables=false --ip-masq=false --ip-forward=false --userland-proxy=false \
    --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent="/kbo-lab/$name" &
echo $! >>/run/services
# Reap processes for as long as the VM runs. A simulated reboot kills the sleep too, so ignore its exit code.
while :; do
    wait
    sleep 1 || :
done
