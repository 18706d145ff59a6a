# Makes a package in the folder $1. Its bin/kbo is for s390x, on which no test runs, and it brings the program $2 for this machine.
mkdir -p "$1/bin" "$1/libexec/kbo/linux-$(uname -m)"
printf '\177ELF\2\1\0\0\0\0\0\0\0\0\0\0\0\0\26\0' >"$1/bin/kbo"
cp "$2" "$1/libexec/kbo/linux-$(uname -m)/kbo"
sha256sum "$1/bin/kbo" "$2" >"$1/libexec/kbo/SHA256SUMS"
