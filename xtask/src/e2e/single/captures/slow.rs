//! What can happen while a capture reads.

use std::fs;

use anyhow::{Result, ensure};

use super::{Checkout, Scene};

/// Enough for a slow capture of a minute.
const BULK: &[&str] = &[
    "create --topic bulk --partitions 1",
    "produce --topic bulk --records 4000 --batch-size 16384",
];

pub(super) fn unfinished(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    here.write(BULK)?;
    here.capture(0, "--last 10 seed.tar")?;
    let (folder, file) = (here.folder.clone(), here.folder.join("seed.tar"));
    let old = fs::read(&file)?;
    let is_untouched = |by: &str| -> Result<()> {
        ensure!(fs::read(&file)? == old, "{by} has changed the old file");
        ensure!(fs::read_dir(&folder)?.count() == 1, "{by} has left a file");
        Ok(())
    };
    here.capture(2, "seed.tar")?.says("--force")?;
    is_untouched("a refusal")?;

    let running = here.capture_slowly("--force seed.tar")?;
    running.interrupt()?;
    running.end()?.expect(130)?;
    is_untouched("Ctrl-C")?;

    // The new topic has the same offsets, so only its id tells it from the old one.
    let running = here.capture_slowly("--force seed.tar")?;
    running.signal("-STOP")?;
    here.ask("delete --topic bulk")?;
    here.write(BULK)?;
    running.signal("-CONT")?;
    running.end()?.expect(1)?.says("bulk was deleted and created again")?;
    is_untouched("a failure")?;

    here.capture_slowly("--force seed.tar")?.kill()?;
    ensure!(fs::read(&file)? == old, "a kill has changed the old file");
    for entry in fs::read_dir(&folder)? {
        let path = entry?.path();
        let is_whole = here.kbo.run(&["verify", &path.to_string_lossy()])?.is_done();
        ensure!(
            is_whole == (path == file),
            "{} is taken for whole: {is_whole}",
            path.display()
        );
    }
    here.capture(0, "--force seed.tar")?;
    here.has_offsets("seed.tar", "bulk", 0..4000)
}

pub(super) fn overtaken(scene: &mut Scene) -> Result<()> {
    let mut here = Checkout::start(scene)?;
    here.write(BULK)?;
    let running = here.capture_slowly("seed.tar")?;
    here.ask("trim --topic bulk --offset 3907")?;
    running.end()?.expect(0)?.says("begin later: bulk-0")?;
    here.expect(0, "verify seed.tar --deep")?;
    here.has_offsets("seed.tar", "bulk", 3907..4000)?;
    let digest = here.ask("digest")?;
    here.serves(&["seed.tar"], &digest, &["bulk"]).map(drop)
}
