#!/bin/bash
# Builds the lab's Debian in the folder ROOT. SETTINGS has the host's way to the packages. Of the host it needs only apt and dpkg, whose
# own files it leaves alone. Run it as root, in mount and pid namespaces of its own.
#   system.sh ROOT SETTINGS
set -euo pipefail
root=$1 settings=$2
mirror=http://deb.debian.org/debian
packages=(
  # The sandbox, the engines and the VMs.
  slirp4netns tini docker.io iproute2 iptables openssh-server openssh-client sudo passwd procps mount netbase tzdata
  e2fsprogs xfsprogs fuse3 cron systemd
  # The images and the clients.
  ca-certificates mmdebstrap default-jdk-headless maven kcat
  # Second opinions on what kbo writes. pyjks compiles an extension.
  openssl zstd jq restic python3-cryptography python3-zstandard python3-venv python3-dev gcc
)
export DEBIAN_FRONTEND=noninteractive

apt=$root.apt
mkdir -p "$apt"/{none,lists/partial,archives/partial}
touch "$apt/status"
cat "$settings/apt.conf" - >"$apt/apt.conf" <<END
Dir::State "$apt"; Dir::State::status "$apt/status"; Dir::Cache "$apt";
Dir::Etc::Main "/dev/null"; Dir::Etc::Parts "$apt/none"; Dir::Etc::Preferences "/dev/null"; Dir::Etc::PreferencesParts "$apt/none";
APT::Sandbox::User "root"; APT::Architectures "$(dpkg --print-architecture)";
END
apt() { APT_CONFIG=$apt/apt.conf apt-get --yes "$@"; }

keys=/usr/share/keyrings/debian-archive-keyring.gpg
if [ ! -e $keys ]; then
  # Ubuntu has Debian's keys in a package of its own sources.
  (cd "$apt"; apt update || true; apt download debian-archive-keyring; dpkg-deb --extract debian-archive-keyring*.deb keys)
  keys=$apt/keys$keys
fi
echo "deb [signed-by=${keys// /%20}] $mirror bookworm main" >"$apt/sources.list"
echo "Dir::Etc::SourceList \"$apt/sources.list\"; Dir::Etc::SourceParts \"$apt/none\";" >>"$apt/apt.conf"
apt update
apt install --download-only '?essential' apt mawk usr-is-merged

mkdir -p "$root"/{dev,proc,seed}
cd "$root"
for folder in bin sbin lib lib64; do
  mkdir -p usr/$folder
  ln -s usr/$folder $folder
done
mv "$apt"/archives/*.deb seed
for package in seed/*; do
  dpkg-deb --fsys-tarfile "$package" | tar --extract --keep-directory-symlink --numeric-owner
done
rm -r "$apt"
cp /etc/resolv.conf /etc/hosts etc
cp "$settings/apt.conf" etc/apt/apt.conf.d/host
echo "deb $mirror bookworm main" >etc/apt/sources.list
printf '%s\n' force-unsafe-io 'path-exclude=/usr/share/doc/*' 'path-exclude=/usr/share/locale/*' >etc/dpkg/dpkg.cfg.d/lab
# The tests start their services themselves.
printf '#!/bin/sh\nexit 101\n' >usr/sbin/policy-rc.d
chmod +x usr/sbin/policy-rc.d
mkdir -p usr/local/share/ca-certificates
csplit --quiet --elide-empty-files --prefix usr/local/share/ca-certificates/host- --suffix-format %d.crt "$settings/ca.crt" '/END CERTIFICATE/+1' '{*}'

mount --rbind /dev dev
mount -t proc proc proc
chroot . bash -euo pipefail -c '
  dpkg --install --force-depends /seed/*.deb
  apt-get update
  apt-get install --yes "$@"
  # Debian 12 has only Compose 1.
  cd /seed
  echo "deb $0 trixie main" >/etc/apt/sources.list.d/newer.list
  apt-get update
  apt-get download docker-cli/trixie docker-compose/trixie
  for package in docker-*.deb; do dpkg-deb --extract "$package" newer; done
  cp newer/usr/bin/docker /usr/local/bin
  install -D newer/usr/libexec/docker/cli-plugins/docker-compose -t /usr/local/lib/docker/cli-plugins
  /usr/local/bin/docker compose version
  apt-get clean
  rm -r /seed /etc/apt/sources.list.d/newer.list /var/lib/apt/lists/*
' $mirror "${packages[@]}"
