# A Rust with both ARM64 targets, in the lab's cache, so that the host's stays as it is.
set -euo pipefail
rust=1.94.0 cache=/var/cache/lab/cross
[ -x $cache/$rust/bin/cargo ] || micromamba create --quiet --yes --no-deps --channel conda-forge --prefix $cache/$rust \
  --root-prefix /var/lab/mamba actionlint {rust,rust-std-{{x86_64,aarch64}-unknown-linux-gnu,aarch64-apple-darwin}}=$rust
# /usr/local/bin leads to the compilers of the host.
export PATH=$cache/$rust/bin:/usr/bin:/usr/sbin CARGO_HOME=$cache/cargo CARGO_TARGET_DIR=$cache/target CARGO_BUILD_BUILD_DIR=$cache/target
export CARGO_PROFILE_DEV_STRIP=symbols HOST_CC=cc
cd "$CHECKOUT"
