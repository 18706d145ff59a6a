#!/bin/bash
# Copies the Rust that this checkout shows to users into kbo/testdata/RELEASE. Run it once, in the root of the release's checkout.
#   freeze.sh RELEASE
set -euo pipefail
to=kbo/testdata/$1
mkdir -p "$to"
cp -r kbo/examples "$to"

# Each block becomes a function, as in rustdoc, and is named after its file and line. Whole programs are among the examples.
blocks() {
  awk -v margin="$1" -v rust="$2" '
    !sub(margin, "") { next }
    /^```/ && is_open { is_open = 0; if (kind ~ rust && code !~ /^\/\/!/) printf "fn %s() -> impl Sized {\n%s}\n\n", name, code; next }
    /^```/ { is_open = 1; kind = substr($0, 4); code = ""; name = FILENAME "_" FNR; gsub(/^kbo\/src\/|\.rs|\.md/, "", name); gsub(/[^a-z0-9]/, "_", name); next }
    is_open { sub(/^#( |$)/, ""); code = code $0 "\n" }' "${@:3}"
}
blocks '^' '^rust$' README.md docs/*.md >"$to/manual.rs"
blocks '^ *//! ?' '^(no_run)?$' $(git ls-files 'kbo/src/*.rs') >"$to/guide.rs"
