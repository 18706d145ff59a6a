//! Several stores, checkouts and builds of kbo have their branches on one engine.

use std::fs;
use std::io::Write;

use anyhow::{Result, ensure};

use super::{INSTANT, Project, Scene, all_of, states};
use crate::e2e::branch::start;
use crate::e2e::kbo::Kbo;
use crate::lab::{Image, Single, hosts_of_branches};

pub(super) fn side_by_side(scene: &mut Scene) -> Result<()> {
    let project = Project::filled(scene, Image::APACHE, &[])?;
    project.backs_up(INSTANT)?;
    project.compose(&["down", "--volumes", "--timeout=0"])?;
    start(&project.kbo, &["--keep"])?;
    let first = hosts_of_branches(&scene.node.name)?.concat();
    all_of([
        live(scene, "service", true),
        live(scene, "unit", false),
        another_build(scene, &project),
        a_host_hangs(&project, &first),
        another_checkout(scene, &project),
        another_store(scene, &project.kbo),
    ])
}

/// A kbo.toml with the scene's cluster name, a store of its own, and a node that does not exist.
fn namesake(scene: &Scene, of_node: &str) -> Result<Kbo> {
    let (file, store) = (scene.dir.join("namesake.toml"), scene.dir.join("namesake"));
    let text = format!(
        "cluster.name = {:?}\nstorage.cold = {store:?}\n\
         [[node]]\nname = 'absent'\nrole = 'combined'\ntransport = 'local'\ndata = {:?}\n{of_node}",
        scene.node.name,
        scene.dir.join("absent")
    );
    fs::create_dir_all(store).and(fs::write(&file, text))?;
    Ok(scene.kbo.configured(file).with("DOCKER_HOST", Single::ENGINE))
}

/// Only a service lacks an image. Any other node gets as far as preflight, which misses it.
fn live(scene: &Scene, key: &str, is_service: bool) -> Result<()> {
    let ran = namesake(scene, &format!("{key} = 'kbo-absent.service'"))?.run(&["branch", "live"])?;
    ensure!(ran.tells("has no image") == is_service, "with `{key}`: {}", ran.stderr);
    ran.expect(if is_service { 2 } else { 3 }).map(drop)
}

fn another_build(scene: &Scene, project: &Project<'_>) -> Result<()> {
    let program = scene.dir.join("kbo");
    fs::copy(scene.kbo.program(), &program)?;
    fs::File::options()
        .append(true)
        .open(&program)?
        .write_all(b"another build")?;
    let other = Kbo::new(program.clone(), "".into(), scene.dir.join("other-runs"))?;
    start(&other.unconfigured(&project.folder, &scene.dir.join("home"))?, &[])?;
    fs::remove_file(program)?;
    ensure!(
        hosts_of_branches(&scene.node.name)?.len() == 2,
        "two builds share a host"
    );
    Ok(())
}

fn a_host_hangs(project: &Project<'_>, host: &str) -> Result<()> {
    let the_other_works = || {
        let listed = project
            .kbo
            .expect(0, &["branches", "--json"])?
            .says("does not answer")?
            .document()?;
        let name = listed["data"]["branches"][0]["name"].as_str().unwrap_or("unlisted");
        project.kbo.expect(0, &["branches", "remove", name]).map(drop)
    };
    project.node.docker(&["kill", "--signal=STOP", host])?;
    let worked = the_other_works();
    project.node.docker(&["kill", "--signal=CONT", host]).and(worked)
}

/// It has never been up, so kbo knows no cluster there.
fn another_checkout(scene: &Scene, project: &Project<'_>) -> Result<()> {
    let other = scene.dir.join("checkout");
    let below = |folder: &std::path::Path| {
        fs::create_dir_all(folder.join("tests"))?;
        scene.kbo.unconfigured(&folder.join("tests"), &scene.dir.join("home"))
    };
    let (stranger, own) = (below(&other)?, below(&project.folder)?);
    fs::copy(project.folder.join("compose.yml"), other.join("compose.yml"))?;
    // Otherwise the removal would take all branches of the engine.
    ensure!(states(&stranger)?.is_empty(), "another checkout lists the branch");
    stranger.expect(0, &["branches", "remove", "--all"])?;
    own.expect(0, &["branches"])?
        .says(&format!("1 branch of {}", scene.node.name))
        .map(drop)
}

/// `kbo` must have a branch.
pub(super) fn another_store(scene: &Scene, kbo: &Kbo) -> Result<()> {
    namesake(scene, "")?.expect(0, &["branches", "remove", "--all"])?;
    ensure!(
        !states(kbo)?.is_empty(),
        "the branches were removed with those of another store"
    );
    Ok(())
}
