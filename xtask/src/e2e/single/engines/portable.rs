//! A central machine that is like a Mac as far as Linux can be: it has no /proc, and its engine is far away.

use anyhow::Result;

use super::hard::{HIDE, forward};
use super::{Desk, ENGINES, Engine, Scene};
use crate::manual;

/// The rest of what differs there: the lock, and a passphrase for the system's ssh.
const STEPS: &str = r#"
kbo init --container kafka --name shop --cold /root/store --out kbo.toml
kbo backup --instant
printf '[hooks]\nbefore = ["/opt/kbo recover --json >second; true"]\n' >>kbo.toml
kbo restore latest --yes
grep '"outcome": "locked"' second

(umask 077; echo 'two words' >passphrase)
ssh-keygen -q -t ed25519 -N 'two words' -f key && cat key.pub >>.ssh/authorized_keys
cat >ssh.toml <<END
cluster.name = "far"
storage.cold = "/root/far"
ssh = { client = "openssh", key = "/root/key", passphrase_file = "/root/passphrase", known_hosts = "/home/me/.ssh/known_hosts" }
node = [{ name = "kafka", role = "combined", host = "10.0.0.21", data = "/tmp/kraft-combined-logs" }]
END
kbo --config ssh.toml status
[ -z "$(find /tmp -name handover)" ]"#;

pub(super) fn centre(scene: &mut Scene) -> Result<()> {
    let desk = Desk::open(
        scene,
        Engine {
            user: "root",
            ..ENGINES[0]
        },
    )?;
    let socket = forward("UNIX:/run/docker.sock");
    let hidden = format!("mount -t tmpfs none /proc\n{HIDE}\n{socket}\n/opt/kbo \"$@\"\n");
    desk.machine.write("/run/forwarded/laptop", &hidden)?;
    desk.machine.sh("mv /usr/local/bin/kbo /opt")?;
    let apart = r#"exec sudo -E unshare --mount --pid --fork sh -ec "$(cat /run/forwarded/laptop)" kbo "$@""#;
    desk.machine
        .write("/usr/local/bin/kbo", &format!("#!/bin/sh\n{apart}\n"))?;
    desk.machine.sh("chmod +x /usr/local/bin/kbo")?;
    manual::play(&desk.machine, &desk.image, &["README.md"], false)?;
    desk.expect(0, STEPS, &[]).map(drop)
}
