# The newest Rust that conda-forge has for $target, in the lab's cache, so that the host's stays as it is. It may be older than the
# one that kbo asks for, hence --ignore-rust-version in the callers.
set -euo pipefail
cache=/var/cache/lab/cross
rust=$cache/rust-$target
[ -x $rust/bin/cargo ] || {
  version=$(micromamba search --json --channel conda-forge --root-prefix /var/lab/mamba rust-std-$target |
    jq -r '.result.pkgs[].version' | sort -V | tail -1)
  micromamba create --quiet --yes --no-deps --channel conda-forge --prefix $rust --root-prefix /var/lab/mamba \
    actionlint {rust,rust-std-{x86_64-unknown-linux-gnu,$target}}=$version
}
# /usr/local/bin leads to the compilers of the host.
export PATH=$rust/bin:/usr/bin:/usr/sbin CARGO_HOME=$cache/cargo CARGO_TARGET_DIR=$cache/target CARGO_BUILD_BUILD_DIR=$cache/target
export CARGO_PROFILE_DEV_STRIP=symbols HOST_CC=cc
cd "$CHECKOUT"
