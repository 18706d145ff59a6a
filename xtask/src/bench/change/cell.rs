//! Backups and restores on one path, with one number of replicas and one size.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

use super::peers::Peer;
use super::results::{Results, Values};
use super::site::{Site, Store, smallest};
use super::{Args, Part, way};
use crate::bench::median;
use crate::bench::usage::Usage;
use crate::lab::Kind;

#[derive(Clone, Copy)]
pub(super) struct Cell {
    pub(super) path: Kind,
    pub(super) replicas: u32,
    pub(super) mb: u64,
    pub(super) without_sha: bool,
}

/// What the rounds have measured, by `STEP.QUANTITY`.
#[derive(Default)]
struct Samples(BTreeMap<String, Vec<f64>>);

impl Samples {
    fn add(&mut self, step: &str, quantity: &str, value: f64) {
        self.0.entry(format!("{step}.{quantity}")).or_default().push(value);
    }

    /// Bytes become percent of `data`.
    fn add_usage(&mut self, step: &str, usage: &Usage, data: u64) {
        let share = |bytes: u64| 100.0 * bytes as f64 / data as f64;
        let [centre, agent] = usage.memory();
        for (quantity, value) in [
            ("kbo", usage.seconds),
            ("read", share(usage.agents.read)),
            ("sent", share(usage.sent)),
            ("disk", share(usage.disk)),
            ("centre", centre),
            ("agent", agent),
        ] {
            self.add(step, quantity, value);
        }
    }

    fn medians(self) -> Values {
        self.0.into_iter().map(|(key, values)| (key, median(values))).collect()
    }
}

impl Cell {
    /// Its key in played.json, and its name in the tables.
    pub(super) fn name(self) -> String {
        let plural = if self.replicas == 1 { "" } else { "s" };
        let sha = if self.without_sha { ", SHA off" } else { "" };
        format!("{}, {} replica{plural}{sha}", way(self.path), self.replicas)
    }

    fn hundredth(self) -> u64 {
        self.mb * 10_000
    }

    /// Measures the chosen parts, and records each at once.
    pub(super) fn measure(self, args: &Args, restic: Option<&Path>, results: &mut Results) -> Result<()> {
        crate::say(&format!("bench: {}, {} MB a broker", self.name(), self.mb));
        let mut site = Site::new(self.path, &smallest(self.path, self.replicas), 4, self.replicas)?;
        site.without_sha = self.without_sha;
        site.produce(100 * self.hundredth())?;
        if let Some(restic) = restic.filter(|_| args.part.contains(&Part::Backup)) {
            let mut samples = Samples::default();
            for _ in 0..args.rounds {
                let peers = [Peer::restic(restic, &site)?, Peer::borg(&site)?];
                self.backups(&site, &peers, &mut samples)?;
                results.peers.extend(peers.map(|peer| peer.version));
                site.clear()?;
            }
            samples.add("backups", "rounds", args.rounds.into());
            results.add_values(self, samples.medians())?;
        }
        for (part, store) in [(Part::Restore, Store::Repository), (Part::Archives, Store::Archives)] {
            if args.part.contains(&part) {
                results.add_values(self, self.restores(&site, store, args.rounds)?.medians())?;
                site.clear()?;
            }
        }
        if self.path == Kind::Ssh && args.part.contains(&Part::Tar) {
            results.add_values(self, beside_tar(&site, args.rounds)?.medians())?;
        }
        if let Some(restic) = restic.filter(|_| args.part.contains(&Part::Empty)) {
            results.add_values(
                self,
                onto_empty(&site, &Peer::restic(restic, &site)?, args.rounds)?.medians(),
            )?;
        }
        Ok(())
    }

    fn backups(self, site: &Site, peers: &[Peer], samples: &mut Samples) -> Result<()> {
        let (kbo, dirs) = (site.kbo(Store::Repository)?, site.log_dirs()?);
        for (step, grows) in [("first", false), ("same", false), ("more", true)] {
            if grows {
                site.produce(self.hundredth())?;
            }
            samples.add_usage(step, &site.instant_backup(&kbo)?, site.bytes()?);
            for peer in peers {
                site.settle()?;
                samples.add(step, peer.name, peer.back_up(&dirs)?);
            }
        }
        Ok(())
    }

    fn restores(self, site: &Site, store: Store<'_>, rounds: u32) -> Result<Samples> {
        let (kbo, data) = (site.kbo(store)?, site.bytes()?);
        kbo.run(&["backup", "--name", "seeded"])?;
        let mut samples = Samples::default();
        let mut back = |step: &str, args: &[&str]| {
            site.produce(self.hundredth())?;
            samples.add_usage(
                &format!("{}.{step}", store.name()),
                &site.restore(&kbo, args, data)?,
                data,
            );
            anyhow::Ok(())
        };
        // No restore has verified the files yet.
        back("first-reset", &["reset", "seeded"])?;
        let mut restarts = vec![];
        for _ in 0..rounds {
            back("reset", &["reset", "seeded"])?;
            restarts.push(site.measure(&kbo, &["restart"])?.seconds);
            back("restore", &["restore", "seeded", "--yes"])?;
        }
        if matches!(store, Store::Repository) {
            samples.add_usage("after", &site.instant_backup(&kbo)?, data);
        }
        samples.add(store.name(), "restart", median(restarts));
        samples.add(store.name(), "rounds", rounds.into());
        Ok(samples)
    }
}

/// An instant backup into archives, beside `ssh node 'tar | zstd -1'`.
fn beside_tar(site: &Site, rounds: u32) -> Result<Samples> {
    let mut samples = Samples::default();
    for _ in 0..rounds {
        samples.add_usage("tar", &site.instant_backup(&site.kbo(Store::Archives)?)?, site.bytes()?);
        site.clear()?;
        site.settle()?;
        samples.add("tar", "peer", crate::bench::ssh::openssh(&site.lab)?);
    }
    samples.add("tar", "rounds", rounds.into());
    Ok(samples)
}

/// The cluster stays down, so this is the last part.
fn onto_empty(site: &Site, restic: &Peer, rounds: u32) -> Result<Samples> {
    let (kbo, data, mut samples) = (site.kbo(Store::Repository)?, site.bytes()?, Samples::default());
    kbo.run(&["stop"])?;
    kbo.run(&["backup", "--cold"])?;
    restic.back_up(&site.log_dirs()?)?;
    for _ in 0..rounds {
        site.lab.brokers().try_for_each(|node| site.lab.wipe_data(&node.name))?;
        site.settle()?;
        samples.add("empty", "peer", restic.restore()?);
        samples.add_usage(
            "empty",
            &site.restore(&kbo, &["restore", "latest", "--yes"], data)?,
            data,
        );
    }
    samples.add("empty", "rounds", rounds.into());
    Ok(samples)
}
