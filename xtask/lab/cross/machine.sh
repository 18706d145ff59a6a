# Boots the ARM64 machine with Kafka's jars of the folder $1, and defines `node`, which runs a command there. Its packages are only
# unpacked, because their scripts would take many minutes in the emulation.
root=/var/lab/arm64 initrd=/var/lab/initrd
packages=linux-image-cloud-arm64,busybox-static,openssh-server,docker.io,openjdk-17-jre-headless,zstd,python3,mount
system=$cache/arm64-$(cksum <<<$packages | tr -d ' ').tar
if [ ! -e "$system" ]; then
  mmdebstrap --quiet --variant=extract --architectures=arm64 --aptopt=/etc/apt/apt.conf.d/host --format=tar \
    --include='?essential' --include=$packages bookworm $cache/arm64.part http://deb.debian.org/debian
  mv $cache/arm64.part "$system"
fi
mkdir -p "$root$CHECKOUT" $root/{opt,root/.ssh,run/sshd} $initrd/{dev,root}
tar -xf "$system" -C $root
cp -a "$CHECKOUT"/kbo-{archive,core,testing,transport} "$root$CHECKOUT"
cp -a tests $root
cp -a "$1" $root/opt/libs
cp "$CHECKOUT"/xtask/lab/images/common/server.properties $root/opt
install "$CHECKOUT/xtask/lab/cross/kafka.sh" $root
cp /etc/{passwd,group,shadow,hosts} $root/etc
ssh-keygen -q -t ed25519 -N '' -f key
ssh-keygen -q -t ed25519 -N '' -f $root/etc/ssh/ssh_host_ed25519_key
cp key.pub $root/root/.ssh/authorized_keys
echo "[127.0.0.1]:2222 $(cat $root/etc/ssh/ssh_host_ed25519_key.pub)" >known_hosts
install /dev/stdin $root/init <<'END'
#!/bin/bash -e
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
for mount in 'proc /proc' 'sysfs /sys' 'devtmpfs /dev' 'cgroup2 /sys/fs/cgroup'; do mount -t ${mount/ / none }; done
mount --mkdir -t tmpfs none /dev/shm
hostname lab
ln -s /proc/self/fd /dev/fd
ln -sfT /run /var/run || true
busybox ifconfig lo up
busybox ifconfig eth0 10.0.2.15
dockerd --iptables=false --bridge=none &
/usr/sbin/sshd -D -f /dev/null &
wait
END

kernel=$(ls $root/lib/modules)
depmod --basedir $root "$kernel"
modules=$(modprobe -d $root -S "$kernel" --show-depends --all virtio_pci virtio_blk virtio_net ext4 overlay | awk '$1 == "insmod" && !seen[$2]++ { print $2 }')
cp $modules $root/bin/busybox $initrd
install /dev/stdin $initrd/init <<END
#!/busybox sh
for module in $(basename --multiple $modules | xargs); do /busybox insmod /\$module; done
/busybox mount -t devtmpfs none /dev
/busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /init
END
(cd $initrd && find . | cpio --quiet --create --format newc) >$initrd.cpio
mkfs.ext4 -q -d $root $root.ext4 12G

qemu-system-aarch64 -M virt -cpu cortex-a72 -smp 2 -m 2048 -display none -serial file:console.log -no-reboot \
  -kernel $root/boot/vmlinuz-* -initrd $initrd.cpio -append 'console=ttyAMA0 quiet panic=-1' \
  -drive file=$root.ext4,format=raw,if=virtio,cache=unsafe -device virtio-net-pci,netdev=net,romfile= \
  -netdev user,id=net,restrict=on,hostfwd=tcp:127.0.0.1:2222-:22,hostfwd=tcp:127.0.0.1:9092-:9092 &
machine=$!
trap 'kill $machine; rm -rf $root $root.ext4 $initrd $initrd.cpio' EXIT
node() { ssh -n -p 2222 -i key -o UserKnownHostsFile=known_hosts -o ConnectTimeout=10 -o BatchMode=yes root@127.0.0.1 "$1"; }
deadline=$((SECONDS + 300))
until node 'docker version' >/dev/null 2>&1; do
  if ((SECONDS > deadline)) || ! kill -0 $machine; then tail console.log; exit 1; fi
  sleep 2
done
