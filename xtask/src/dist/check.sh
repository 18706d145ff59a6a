# Runs as root in a clean Debian. /dist/kbo.deb and /dist/tree are the package and the release folder, $1 is their version.
set -eu
export LC_ALL=C
step() { now=$1; }
trap 'code=$?; [ "$code" = 0 ] || echo "FAILED at: $now"' EXIT

# Lists all files of the system, except for those of the package manager.
everything() {
    find / -xdev \( -path /dist -o -path /tmp -o -path /var/lib/dpkg -o -path /var/log -o -path /var/cache \) -prune -o -print | sort
}

step "listing the existing files"
everything > /tmp/before

step "dpkg -i"
dpkg -i /dist/kbo.deb > /tmp/installed

step "the version"
[ "$(kbo --version)" = "kbo $1" ]
[ "$(dpkg-query -W -f '${Version} ${Status}' kbo)" = "$1 install ok installed" ]
[ -z "$(dpkg-query -W -f '${Depends}${Conffiles}' kbo)" ]

step "comparing the installed program with the one in the archive"
cmp /usr/bin/kbo /dist/tree/bin/kbo

step "dpkg -V"
[ -z "$(dpkg -V kbo)" ]

step "kbo with each example"
cp /etc/kbo/kbo.toml.example /tmp/kbo.toml
for example in /tmp/kbo.toml /usr/share/doc/kbo/examples/*.toml; do
    now="kbo list with $example"
    KBO_STORAGE_COLD=/tmp/cold KBO_LOG_FILE=/tmp/kbo.log kbo --config "$example" list | grep -qx "no backups yet"
done
step "kbo with /etc/kbo/kbo.toml"
cp /etc/kbo/kbo.toml.example /etc/kbo/kbo.toml
KBO_STORAGE_COLD=/tmp/cold KBO_LOG_FILE=/tmp/kbo.log kbo list > /dev/null
rm /etc/kbo/kbo.toml

step "a host and a user that only the modules of nsswitch.conf could know"
cp /etc/nsswitch.conf /tmp/nsswitch.conf
printf 'hosts: files myhostname\npasswd: files systemd\n' > /etc/nsswitch.conf
HOME=/tmp LD_LIBRARY_PATH=/dist/nss kbo ssh-setup --host root@node.localhost 2>&1 | grep 'cannot resolve'
setpriv --reuid 4321 env -i LD_LIBRARY_PATH=/dist/nss /usr/bin/kbo list 2>&1 | grep kbo.toml
cp /tmp/nsswitch.conf /etc/nsswitch.conf

step "a manual page for every command"
commands=$(kbo help | sed -n '1,/^Exit codes/s/^  \([a-z][a-z-]*\).*/\1/p')
[ "$(echo "$commands" | wc -l)" -ge 15 ]
for command in "" $commands; do
    page=/usr/share/man/man1/kbo${command:+-$command}.1.gz
    now="the page $page"
    gzip -dc "$page" | grep -q '^\.SH SYNOPSIS'
done

step "completion in bash"
completed=$(bash -c '. /usr/share/bash-completion/completions/kbo; COMP_WORDS=(kbo res); COMP_CWORD=1; _kbo kbo res kbo; echo "${COMPREPLY[*]}"')
echo " $completed " | grep -q " restore "
step "completions for zsh and fish"
head -1 /usr/share/zsh/vendor-completions/_kbo | grep -qx '#compdef kbo'
grep -q '^complete -c kbo' /usr/share/fish/vendor_completions.d/kbo.fish

step "documents, examples and the licence"
for file in README.md* CHANGELOG.md* copyright docs/tutorial.md* docs/runbooks/lost-machine.md* docs/reference/commands.md* \
    examples/systemd/kbo-backup.service examples/systemd/kbo-backup.timer; do
    now="the document $file"
    ls /usr/share/doc/kbo/$file > /dev/null
done

step "the archive's checksums"
(cd /dist/tree && sha256sum --strict --quiet -c SHA256SUMS)
[ "$(cd /dist/tree && find . -type f ! -path ./SHA256SUMS | wc -l)" = "$(wc -l < /dist/tree/SHA256SUMS)" ]

step "dpkg -r removes all files"
dpkg -r kbo > /tmp/removed
everything > /tmp/after
if ! diff /tmp/before /tmp/after; then exit 1; fi
if dpkg-query -W kbo 2> /dev/null | grep -q kbo; then exit 1; fi

echo "kbo $1 can be installed, run and removed: $(echo "$commands" | wc -l) commands with manual pages, no files left"
