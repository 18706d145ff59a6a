# Lints and links kbo for Apple Silicon. Zig brings the headers and the linker, in place of Apple's SDK.
target=aarch64-apple-darwin
. "${0%/*}/toolchain.sh"
zig=$cache/zig
actionlint .github/workflows/*.yml

[ -x $zig/bin/cargo-zigbuild ] || { python3 -m venv $zig && $zig/bin/pip install --quiet ziglang==0.17.1 cargo-zigbuild==0.24.1; }
# GNU's archives do not link.
wrap() { printf '#!/bin/sh\nexec %s %s "$@"\n' $zig/lib/*/site-packages/ziglang/zig "$2" >"$zig/$1" && chmod +x "$zig/$1"; }
wrap cc 'cc -target aarch64-macos.13.0 -fno-sanitize=undefined'
wrap ar ar
export PATH=$zig/bin:$PATH CC=$zig/cc AR=$zig/ar ZIG_GLOBAL_CACHE_DIR=$zig/cache XDG_CACHE_HOME=$zig/cache

# An older clippy does not find all that the code expects it to, and takes some exports for unreachable.
cargo-zigbuild clippy --locked --ignore-rust-version --target $target --keep-going -p kbo-cli -p xtask -- \
  -D warnings -A unfulfilled-lint-expectations -A unreachable-pub
# The tests that the workflow runs on a Mac.
cargo-zigbuild check --locked --ignore-rust-version --target $target --keep-going --profile test --lib --package=kbo-{core,certs,sha256,repository,disk,archive}

# FRAMEWORK CRATE: the linker only needs the names that a framework exports, and its crate declares them.
stub() {
  names=$(grep -rhoP 'pub (fn|static( mut)?) \K\w+' "$CARGO_HOME"/registry/src/*/"$2"-[0-9]*/src | sort -u | sed 's/^/_/' | paste -sd,)
  install -D /dev/stdin "$zig/frameworks/$1.framework/$1.tbd" <<END
--- !tapi-tbd
tbd-version: 4
targets: [arm64-macos]
install-name: /System/Library/Frameworks/$1.framework/Versions/A/$1
exports:
  - targets: [arm64-macos]
    symbols: [$names]
...
END
}
stub Security security-framework-sys
stub CoreFoundation core-foundation-sys
cargo-zigbuild rustc --locked --ignore-rust-version --target $target -p kbo-cli --bin kbo -- -L framework=$zig/frameworks
# The beginning of a Mach-O file for ARM64.
[ "$(od -An -tx4 -N8 "$CARGO_TARGET_DIR/$target/debug/kbo")" = ' feedfacf 0100000c' ]
