# Tests kbo on an emulated ARM64 machine with Debian's kernel, Docker and Kafka.
#   arm64.sh KBO_OF_THIS_MACHINE KAFKA_JARS
target=aarch64-unknown-linux-gnu work=$LAB_FILES/arm64
. "${0%/*}/toolchain.sh"
mkdir -p "$work/tests"

echo '== arm64: build'
export CC=aarch64-linux-gnu-gcc CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
# With the same packages and features, the program and the tests share their libraries.
cargo build --locked --ignore-rust-version --target $target --message-format json-render-diagnostics --features kbo-node/thorough \
  --package=kbo-{cli,sha256,disk,kafka,archive,node} --bin kbo --test files >"$work/built"
cargo test --locked --ignore-rust-version --target $target --message-format json-render-diagnostics --features kbo-node/thorough \
  --package=kbo-{cli,sha256,disk,kafka,archive,node} --lib --no-run >>"$work/built"
jq -r 'select(.profile.test) | .executable + " " + .target.name' "$work/built" |
  while read -r file name; do cp "$file" "$work/tests/${name/_/-}"; done
cd "$work"

echo "== arm64: hashes and checksums execute ARM's instructions"
executes() { qemu-aarch64 -cpu cortex-a72 -d in_asm -D /var/lab/executed "${@:2}" --quiet && grep -qw "$1" /var/lab/executed; }
executes sha256h tests/kbo-sha256
executes crc32cx tests/kbo-kafka files::segment

echo '== arm64: boot'
. "${0%/*}/machine.sh" "$2"

echo '== arm64: tests of the crates'
# The other unit tests of kbo-node try crashes at each step, which takes ten minutes here and does not depend on the processor.
node "cd ${CHECKOUT@Q} && /tests/kbo-sha256 --quiet &&
  /tests/kbo-disk --quiet && /tests/kbo-kafka --quiet files:: && /tests/kbo-archive --quiet format:: &&
  cd kbo-node && /tests/kbo-node --quiet {data::writer,agent}:: && /tests/files --quiet --skip mounted:: &&
  /tests/kbo-node --quiet --ignored agent::tests::{conforming::a_node_behind,streams}"

echo '== arm64: backup and restore'
node /kafka.sh
cat >kbo.toml <<END
cluster.name = "arm"
storage.cold = "$work/store"
ssh = { port = 2222, key = "$work/key", known_hosts = "$work/known_hosts" }
kafka.ready_timeout_seconds = 900
node = [{ name = "kafka", role = "combined", host = "127.0.0.1", config = "/srv/config", data = "/srv/data" }]
END
orders() { timeout 900 kcat -q -m 900 -b 127.0.0.1:9092 -t orders "$@"; }
records() { orders -Ce -f '%o %T %s\n'; }
timeout 900 sh -c 'until kcat -L -b 127.0.0.1:9092 2>&1 | grep -q "broker 1 at"; do sleep 5; done'
seq 10000 | orders -P
records >before
[ "$(wc -l <before)" = 10000 ]

install -D "$1" package/bin/kbo
if package/bin/kbo backup >refusal 2>&1; then exit 1; fi
grep linux-aarch64/kbo refusal
install -D "$CARGO_TARGET_DIR/$target/debug/kbo" -t package/libexec/kbo/linux-aarch64
sha256sum package/bin/kbo package/libexec/kbo/*/kbo >package/libexec/kbo/SHA256SUMS
package/bin/kbo backup --cold
package/bin/kbo verify --deep
seq 5 | orders -P
package/bin/kbo restore latest --yes
records | cmp before
