#!/bin/bash
# The first process of the sandbox. It lays a layer in memory over the lab's Debian, makes that its root, and gives it a network that
# reaches the outside as a program of the host would. Of the host's files it keeps only the shared paths.
#   boot.sh SYSTEM RUN CGROUP SHARED...
set -euo pipefail
system=$1 run=$2 cgroup=$3
shift 3

# Images have devices and programs, which the options of a home folder may forbid.
unrestricted() { mount --bind "$1" "$2"; mount -o remount,bind,dev,suid,exec "$2"; }
own() { mkdir -p "$1" ".$2"; unrestricted "$1" ".$2"; }

if [ ! -e "$system/complete" ]; then
  (
    flock 9
    [ ! -e "$system/complete" ] || exit 0
    rm -rf --one-file-system "$system"/root*
    unrestricted "$system" "$system"
    unshare --mount bash "${0%/*}/system.sh" "$system/root" "$run/line"
    sync -f "$system"
    touch "$system/complete"
  ) 9>"$system/building"
fi

mkdir "$run/disk/layer"
mount -t tmpfs -o mode=755 tmpfs "$run/disk/layer"
cd "$run/disk/layer"
mkdir lower upper work root
mount --bind "$system/root" lower
mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay root
cd root

mount -t proc proc proc
mount --rbind /dev dev
mount -t devpts -o newinstance,gid=5,ptmxmode=666 devpts dev/pts
# The default of half the memory is too little for `bench repository --in-memory`.
mount -t tmpfs -o size=100% tmpfs dev/shm
mount -t tmpfs -o mode=755 tmpfs run
mkdir -p run/{lock,cgroup} data var/lib/docker
for folder in /tmp /var/tmp /var/lab; do own "$run/disk$folder" $folder; done
chmod 1777 tmp var/tmp
# The checkout may be in there, and some tests run as other users.
chmod 755 root
own "$run/line" /run/lab
own "$run/files" "$run/files"
own "$system/downloads" /var/cache/lab
own "$system/downloads/apt" /var/cache/apt/archives
own "$system/downloads/maven" /root/.m2/repository
for path; do
  mkdir -p ".${path%/*}"
  [ -e ".$path" ] || if [ -d "$path" ]; then mkdir ".$path"; else touch ".$path"; fi
  mount --rbind "$path" ".$path"
done

if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  mount --bind "/sys/fs/cgroup/$cgroup" run/cgroup
else
  mount -t tmpfs -o mode=755 tmpfs run/cgroup
  for hierarchy in /sys/fs/cgroup/*; do
    if [ -L "$hierarchy" ]; then
      cp -P "$hierarchy" run/cgroup
    elif [ -d "$hierarchy/$cgroup" ]; then
      mkdir "run/cgroup/${hierarchy##*/}"
      mount --bind "$hierarchy/$cgroup" "run/cgroup/${hierarchy##*/}"
    fi
  done
fi

cp /etc/resolv.conf run/host-resolv.conf
echo 'nameserver 10.0.2.3' >etc/resolv.conf
{ printf '127.0.0.1 localhost\n127.0.1.1 lab\n'; grep -v '^\(127\.\|::1\)' /etc/hosts || true; } >etc/hosts
sed -E 's,(//|@)(localhost|127\.0\.0\.1):,\110.0.2.2:,' run/lab/apt.conf >etc/apt/apt.conf.d/host
[ ! -e run/lab/settings.xml ] || cp run/lab/settings.xml root/.m2
[ ! -e run/lab/micromamba ] || ln -s /run/lab/micromamba usr/local/bin
for program in cargo rustc go git aarch64-linux-gnu-gcc; do
  printf '#!/bin/sh\nexec /run/lab/xtask lab outside -- %s "$@"\n' $program >usr/local/bin/$program
  chmod +x usr/local/bin/$program
done

mkdir host
pivot_root . host
cd /
hash -r
umount --lazy /host
hostname lab

touch /run/network
unshare --net=/run/network sh -ec 'mount -t sysfs sysfs /sys; mount --move /run/cgroup /sys/fs/cgroup'
if [ -d /sys/fs/cgroup/cpu ]; then
  # In the root, each thread would weigh as much as all containers together.
  mkdir /sys/fs/cgroup/cpu/session
  echo 2048 >/sys/fs/cgroup/cpu/session/cpu.shares
  echo 0 >/sys/fs/cgroup/cpu/session/cgroup.procs
fi
mkfifo /run/connected
unshare --mount sh -ec 'mount --bind /run/host-resolv.conf /etc/resolv.conf
  exec slirp4netns --configure --mtu=65520 --ready-fd=3 --netns-type=path /run/network eth0' 3>/run/connected &
read -r -n 1 </run/connected
# A shell's background jobs ignore Ctrl-C, and the tests send it.
exec setsid nsenter --net=/run/network env --default-signal tini -- /run/lab/xtask lab inside
