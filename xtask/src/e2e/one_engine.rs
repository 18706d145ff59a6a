//! All nodes run on one engine, which restarts during the window. This also ends kbo's helper containers.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::kbo::{Ran, signal};
use super::nodes::{self, wait_until};
use super::{Case, World, data};
use crate::lab::Role;

pub(super) const CASES: &[Case] = &[Case::new(
    "an_engine_of_all_nodes_that_restarts_in_the_window_leaves_the_cluster_up_and_no_backup_of_it",
    restarts,
)
.long()];

/// Time limit for the engine to start containers according to their restart policies.
const LIMIT: Duration = Duration::from_secs(60);

/// Restart policies of the brokers. Controllers have `always`.
const POLICIES: [(usize, &str); 3] = [(1, "no"), (2, "unless-stopped"), (3, "always")];

fn restarts(world: &mut World) -> Result<()> {
    let backup = world.full()?;
    for (number, policy) in POLICIES {
        set_policy(world, number, policy)?;
    }
    let held = backup_and_restore(world, &backup);
    for (number, _) in POLICIES {
        set_policy(world, number, "always")?;
    }
    held?;
    data::unchanged(&world.lab, &backup.digest)
}

fn backup_and_restore(world: &mut World, backup: &super::world::Backup) -> Result<()> {
    // The backup may be an earlier case's, and others may have added groups since.
    let (listed, found) = (world.kbo.json(&["list"])?, data::digest(&world.lab)?);
    let ran = between_two_steps(world, &["backup", "--cold"])?;
    all_up(world)?;
    // Controllers have the policy `always`, so they run as well. The first node to be checked voids the backup.
    ran.expect(1)?
        .says("snapshot is void")?
        .says("the cluster is as it was found")?;
    if world.kbo.json(&["list"])? != listed {
        bail!("a backup whose nodes were started in its window is listed");
    }
    data::unchanged(&world.lab, &found)?;

    data::write_since(&world.lab, 1_000_000)?;
    let written = data::count(&world.lab, data::SINCE)?;
    let restore = ["restore", &backup.id, "--yes"];
    let ran = within_a_step(world, &restore)?;
    all_up(world)?;
    // If the stop had just ended, the run did not lose anything with the engine and succeeds.
    match (ran.is_done(), data::count(&world.lab, data::SINCE)?) {
        (true, None) => {}
        (false, found) if found == written => {
            ran.expect(1)?.says("the cluster is as it was found")?;
        }
        (is_done, found) => {
            bail!("restored: {is_done}; {written:?} records were written after the backup, {found:?} were found");
        }
    }

    between_two_steps(world, &restore)?
        .expect(0)?
        .says("is stopped again")?;
    all_up(world)
}

/// Restarts the engine while the run waits for a controller to stop. All brokers are down by then.
fn within_a_step(world: &World, args: &[&str]) -> Result<Ran> {
    let mut run = world.kbo.spawn(args)?;
    run.await_steps(&[3, 2, 1].map(|number| format!("stop {}", world.broker(number))))?;
    run.signal("-STOP")?;
    let restarted = restart(world);
    run.signal("-CONT")?;
    restarted?;
    run.end()
}

/// Restarts the engine between two steps. All nodes are down, and the run waits for its journal to be written.
fn between_two_steps(world: &World, args: &[&str]) -> Result<Ran> {
    let kbo = world.kbo.with("KBO_LIMITS_STORE_TIMEOUT_SECONDS", "120");
    let mut run = kbo.spawn(args)?;
    run.await_steps(&[format!("stop {}", world.controller(2))])?;
    // The last stop takes a few hundred milliseconds, and starts only after it is in the journal.
    let last = world.controller(1);
    wait_until(&format!("the journal contains the stop of {last}"), LIMIT, || {
        Ok(world.journal()?.iter().any(|entry| {
            entry["entry"] == "intent" && entry["step"]["do"] == "stop" && entry["step"]["node"] == last.as_str()
        }))
    })?;
    let store = run.store_process()?;
    signal(&store, "-STOP")?;
    let mut since = None;
    let is_down = || {
        let state = world.lab.container_state(&last)?;
        // Wait another second for the helper to answer. After the stop it only has to inspect the container.
        Ok(state == "exited" && since.get_or_insert_with(Instant::now).elapsed() > Duration::from_secs(1))
    };
    let restarted = wait_until(&format!("{last} is down"), LIMIT, is_down).and_then(|()| restart(world));
    signal(&store, "-CONT")?;
    restarted?;
    run.end()
}

/// Restarts the engine and waits until it has started containers according to their restart policies.
fn restart(world: &World) -> Result<()> {
    world.lab.restart_engine("")?;
    for node in world.lab.nodes() {
        let by_policy = node.role == Role::Controller || node.name == world.broker(3);
        let wanted = if by_policy { "running" } else { "exited" };
        let state = || Ok(world.lab.container_state(&node.name).is_ok_and(|state| state == wanted));
        wait_until(
            &format!("{} is {wanted} after the engine's restart", node.name),
            LIMIT,
            state,
        )?;
    }
    Ok(())
}

fn all_up(world: &World) -> Result<()> {
    if nodes::stopped(&world.lab)? > 0 {
        bail!(
            "some nodes are down after the run: {:?}",
            nodes::containers(&world.lab)?
        );
    }
    world.lab.wait_ready(super::WHOLE)
}

fn set_policy(world: &World, number: usize, policy: &str) -> Result<()> {
    let name = world.broker(number);
    nodes::docker(&world.lab, &name, &["update", &format!("--restart={policy}"), &name]).map(drop)
}
