//! Clients that remember more than an offset are right after a restore: Streams applications, transactional producers and share groups.

use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::field::VOLUME;
use super::project::{INSTANT, Project};
use super::{Case, Scene};
use crate::e2e::nodes::wait_until;
use crate::lab::{self, Image, Single};

pub(super) const CASES: &[Case] = &[
    Case::new("applications_follow_a_model_through_random_restores", random).long(),
    Case::new("applications_count_from_their_seed_and_from_an_undo", counters).long(),
    Case::new(
        "applications_keep_a_store_without_a_changelog_or_take_it_along",
        unlogged,
    )
    .long(),
    Case::new(
        "applications_of_every_protocol_wait_for_no_member_of_their_seed",
        members,
    )
    .long(),
    Case::new("applications_keep_renewed_offsets_as_long_as_they_use_them", renewed).long(),
    Case::new("applications_in_a_share_group_go_on_in_a_restored_topic", shared).long(),
    Case::new("applications_that_kbo_stops_skip_nothing_in_a_restored_topic", repaired).long(),
    Case::new("applications_go_on_in_a_branch", branched).long(),
];

/// Sessions outlast [`LIMIT`], so an application that has to wait for one fails its case.
const LONG_SESSIONS: &str = "services: {kafka: {environment: {
  KAFKA_GROUP_STREAMS_SESSION_TIMEOUT_MS: 600000, KAFKA_GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS: 600000,
  KAFKA_GROUP_CONSUMER_SESSION_TIMEOUT_MS: 600000, KAFKA_GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS: 600000,
  KAFKA_GROUP_SHARE_SESSION_TIMEOUT_MS: 600000, KAFKA_GROUP_SHARE_MAX_SESSION_TIMEOUT_MS: 600000}}}";
const CLASSIC: &str = "session.timeout.ms=600000";
/// Streams does not leave its group, so after a restart on the same data it waits for its own session.
const SHORT_SESSION: &str = "session.timeout.ms=6000 heartbeat.interval.ms=1000";
const LIMIT: Duration = Duration::from_secs(150);

const ONE_BROKER: &str = "services: {kafka: {environment: {
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1, KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1, KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS: 2,
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 1, KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: 1,
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS: 2, KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 2, KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 3000}}}";

/// A service that counts the records of `events` into the topic of its name.
fn counter(name: &str, settings: &str, volumes: &str) -> String {
    format!(
        "services:
  {name}:
    image: ${{IMAGE}}
    depends_on: [kafka]
    volumes: ['./programs:/programs:ro', {volumes}]
    command: java -XX:TieredStopAtLevel=1 -cp /programs:/programs/*:/opt/kafka/libs/* Applications kafka:19092 count {name} {settings}"
    )
}

struct Applications<'a> {
    project: Project<'a>,
    classes: String,
}

impl<'a> Applications<'a> {
    /// Kafka with ten events, and then the `services`.
    fn up(scene: &'a Scene, kafka: &str, services: &[String]) -> Result<Self> {
        let mut project = Project::new(scene, Image::APACHE, &Single::version(), &[VOLUME, ONE_BROKER, kafka])?;
        let classes = lab::applications(&Single::version(), &project.folder.join("programs"))?;
        project.up()?;
        let applications = Self { project, classes };
        applications.write("events", 10)?;
        services
            .iter()
            .try_for_each(|service| applications.project.change(service))?;
        applications.project.compose(&["up", "-d"]).map(|_| applications)
    }

    fn client(&self, args: &[&str]) -> Result<String> {
        self.client_at(&format!("localhost:{}", self.project.port), args)
    }

    fn client_at(&self, address: &str, args: &[&str]) -> Result<String> {
        let java = [
            "120",
            "java",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            &self.classes,
            "Applications",
            address,
        ];
        self.project.run(Command::new("timeout").args(java).args(args))
    }

    /// The values are the numbers from 0, all with one key.
    fn write(&self, topic: &str, count: usize) -> Result<()> {
        let lines: String = (0..count).map(|number| format!("key:{number}\n")).collect();
        fs::write(self.project.folder.join("../records"), lines)?;
        self.project
            .kcat(&["-P", "-t", topic, "-K:", "-l", "../records"])
            .map(drop)
    }

    /// The committed values.
    fn read(&self, topic: &str) -> Result<Vec<String>> {
        let values = self.project.kcat(&["-C", "-e", "-t", topic])?;
        Ok(values.lines().map(str::to_owned).collect())
    }

    /// Fails unless the counter's last result becomes `expected`, and its offset is committed.
    fn counts(&self, name: &str, expected: usize) -> Result<()> {
        let last = || self.read(name).unwrap_or_default().pop().unwrap_or_default();
        let events = self.read("events")?.len().to_string();
        let waited = wait_until("the counter has read all events", LIMIT, || {
            sleep(Duration::from_secs(1));
            Ok(self.client(&["offsets", name])?.trim() == events)
        });
        waited.with_context(|| format!("{name} counts {:?}", last()))?;
        ensure!(
            last() == expected.to_string(),
            "{name} counts {}, not {expected}",
            last()
        );
        Ok(())
    }

    fn inside(&self, service: &str, script: &str) -> Result<String> {
        self.project
            .compose(&["exec", "-T", "-u0", service, "sh", "-c", script])
    }
}

fn counters(scene: &mut Scene) -> Result<()> {
    let services = [
        counter("classic", CLASSIC, ""),
        counter(
            "modern",
            "group.protocol=streams state.dir=/var/lib/kafka/data",
            "/var/lib/kafka/data",
        ),
    ];
    let all = Applications::up(scene, LONG_SESSIONS, &services)?;
    let kbo = &all.project.kbo;
    let count_to = |more, expected| {
        all.write("events", more)?;
        ["classic", "modern"]
            .iter()
            .try_for_each(|name| all.counts(name, expected))
    };
    count_to(1, 11)?;
    kbo.expect(0, &[INSTANT, &["--name", "seed"]].concat())?;
    count_to(5, 16)?;
    kbo.expect(0, &["restore", "seed", "--dry-run"])?
        .says("/tmp/kafka-streams/classic")?
        .says("/var/lib/kafka/data/modern")?;
    kbo.expect(0, &["reset", "seed"])?;
    count_to(1, 12)?;

    // The undo has to take away what `classic` has built on the restored topics.
    let files = || all.inside("classic", "stat -c %i /tmp/kafka-streams/classic");
    let (before, mut run) = (files()?, kbo.spawn(&["reset", "seed"])?);
    let start = format!("begins step=start {}", all.project.container.replace("kafka", "modern"));
    ensure!(run.says(&start)?, "the reset has not started both");
    run.kill()?;
    kbo.expect(0, &["recover"])?;
    ensure!(files()? == before, "the undo has not put the state back");
    kbo.expect(0, &["previous", "discard", "--yes"])?;
    let left = all.inside("classic", "ls -A /tmp/kafka-streams")?;
    ensure!(left.trim() == "classic", "kbo has left {left}");
    Ok(())
}

fn unlogged(scene: &mut Scene) -> Result<()> {
    let all = Applications::up(
        scene,
        LONG_SESSIONS,
        &[counter("app", &format!("unlogged {SHORT_SESSION}"), "")],
    )?;
    let kbo = &all.project.kbo;
    let count_to = |more, expected| all.write("events", more).and_then(|()| all.counts("app", expected));
    count_to(1, 11)?;
    kbo.expect(0, &["backup", "--name", "bare"])?;
    count_to(5, 16)?;
    let reset = kbo.expect(0, &["reset", "bare"])?;
    reset
        .says("no changelog topic, so they start empty: counts")?
        .says(":/tmp/kafka-streams/app")?;
    count_to(1, 1)?;
    kbo.expect(0, &["previous", "restore", "--yes"])?;
    count_to(1, 17)?;

    // The second directory has files of the image.
    all.inside("app", "cd /etc/default && rm useradd && ln -s nowhere link")?;
    let files = || all.inside("app", "cd /etc/default && ls -l . && cat nss");
    let before = files()?;
    kbo.expect(
        0,
        &[
            "backup",
            "--name",
            "whole",
            "--with-data",
            "app:/tmp/kafka-streams/app,app:/etc/default",
        ],
    )?;
    count_to(5, 22)?;
    all.inside("app", "cd /etc/default && rm link && echo more | tee useradd >>nss")?;
    ensure!(
        !kbo.expect(0, &["reset", "whole"])?.tells("changelog"),
        "a store of the backup is named"
    );
    ensure!(files()? == before, "the directory is not as it was: {}", files()?);
    count_to(1, 18)?;

    let plan = kbo.expect(0, &["restore", "bare", "--kafka-only", "--dry-run"])?;
    plan.says("swap the Streams state of").map(drop)
}

fn members(scene: &mut Scene) -> Result<()> {
    const PROTOCOLS: [&str; 3] = ["classic", "consumer", "share"];
    let services = PROTOCOLS.map(|name| counter(name, name, "").replace(" count ", " follow "));
    let all = Applications::up(scene, LONG_SESSIONS, &services)?;
    // A share group starts at the end.
    let all_follow = || {
        let next = all.read("events")?.len();
        let has_followed = |name: &&str| {
            all.read(name)
                .is_ok_and(|seen| seen.iter().any(|one| one.parse().ok() >= Some(next)))
        };
        wait_until("all have read a new event", LIMIT, || {
            sleep(Duration::from_secs(2));
            all.write("events", 1).map(|()| PROTOCOLS.iter().all(has_followed))
        })
    };
    all_follow()?;
    all.project.kbo.expect(0, &[INSTANT, &["--name", "seed"]].concat())?;
    let reset = all.project.kbo.expect(0, &["reset", "seed"])?;
    ensure!(!reset.tells("may have to wait"), "members were not removed");
    all_follow()?;
    for group in PROTOCOLS {
        let members = all.client(&["members", group])?;
        ensure!(members.trim() == "1", "{group} has {members} members");
    }
    Ok(())
}

fn renewed(scene: &mut Scene) -> Result<()> {
    const PERIOD: Duration = Duration::from_secs(60);
    let kafka = "services: {kafka: {environment: {
      KAFKA_OFFSETS_RETENTION_MINUTES: 1, KAFKA_OFFSETS_RETENTION_CHECK_INTERVAL_MS: 1000}}}";
    let all = Applications::up(scene, kafka, &[counter("modern", "group.protocol=streams", "")])?;
    let kbo = &all.project.kbo;
    let consume = |group| {
        let args = ["-e", "-Xauto.offset.reset=earliest", "-G", group, "events"];
        all.project.kcat(&args).map(|values| values.lines().count())
    };
    let has_offsets = |group| {
        all.client(&["offsets", group])
            .map(|offsets| !offsets.trim().is_empty())
    };
    all.counts("modern", 10)?;
    ensure!(
        [consume("used")?, consume("idle")?] == [10, 10],
        "the groups have not read all"
    );
    kbo.expect(0, &[INSTANT, &["--name", "old"]].concat())?;
    all.project.compose(&["rm", "--stop", "--force", "modern"])?;
    sleep(PERIOD);

    kbo.expect(0, &["restore", "old", "--yes"])?;
    let restored = Instant::now();
    sleep(Duration::from_secs(3));
    ensure!(
        has_offsets("modern")? && has_offsets("idle")?,
        "a group has got no new period"
    );
    while restored.elapsed() < PERIOD + Duration::from_secs(10) {
        ensure!(consume("used")? == 0, "a group that is in use has lost its offsets");
        sleep(Duration::from_secs(5));
    }
    ensure!(
        !has_offsets("idle")? && !has_offsets("modern")?,
        "offsets that nobody uses do not expire"
    );

    // The group is about to expire when it gets its offsets.
    ensure!(consume("used")? == 0, "a group that is in use has lost its offsets");
    let left = Instant::now();
    sleep(PERIOD / 2);
    kbo.expect(0, &["restore", "old", "--topic", "events", "--groups", "--yes"])?;
    sleep((PERIOD + Duration::from_secs(3)).saturating_sub(left.elapsed()));
    ensure!(has_offsets("used")?, "the offsets of --groups have got no period");
    Ok(())
}

fn shared(scene: &mut Scene) -> Result<()> {
    let all = Applications::up(scene, LONG_SESSIONS, &[])?;
    let kbo = &all.project.kbo;
    let works_on = |jobs: std::ops::Range<u32>| {
        let done = all.client(&["work", "workers", &jobs.len().to_string()])?;
        ensure!(
            done.lines().eq(jobs.clone().map(|job| job.to_string())),
            "the jobs {jobs:?} are due, not {done:?}"
        );
        Ok(())
    };
    all.write("jobs", 100)?;
    all.client(&["earliest", "workers"])?;
    works_on(0..40)?;
    all.client(&["latest", "workers"])?;
    kbo.expect(0, INSTANT)?;
    all.client(&["delete", "jobs"])?;
    let restore = ["restore", "latest", "--topic", "jobs", "--yes"];
    kbo.expect(0, &restore)?.says("1 group")?;
    works_on(40..70)?;

    // The group has got beyond the end of the backup, where new jobs then take the same offsets.
    kbo.expect(0, INSTANT)?;
    works_on(70..100)?;
    all.write("jobs", 50)?;
    works_on(0..50)?;
    kbo.expect(0, &restore)?.says("1 group")?;
    all.write("jobs", 80)?;
    works_on(0..80)?;

    kbo.expect(0, &[&restore[..], &["--groups"]].concat())?;
    works_on(70..100)
}

/// The counter is a companion, and the only member of its group.
fn repaired(scene: &mut Scene) -> Result<()> {
    let all = Applications::up(scene, LONG_SESSIONS, &[counter("app", SHORT_SESSION, "")])?;
    let kbo = &all.project.kbo;
    all.counts("app", 10)?;
    kbo.expect(0, INSTANT)?;
    all.write("events", 5)?;
    all.counts("app", 15)?;
    let restore = ["restore", "latest", "--topic", "events", "--yes"];
    let plan = kbo.expect(0, &[&restore[..], &["--groups", "--dry-run"]].concat())?;
    ensure!(
        !plan.tells("warning: the group app"),
        "kbo warns of a member that it stops"
    );
    kbo.expect(0, &restore)?;
    let offset = all.client(&["offsets", "app"])?;
    ensure!(offset.trim() == "10", "the group is at {offset}");
    all.write("events", 8)?;
    all.counts("app", 23)
}

/// A branch merges the partitions of the coordinators. Names that differ by one in their last letter are in both of the two.
fn branched(scene: &mut Scene) -> Result<()> {
    let (counters, others) = (["count1", "count2"], ["work1", "work2"]);
    let services = counters.map(|name| counter(name, "processing.guarantee=exactly_once_v2", ""));
    let all = Applications::up(scene, LONG_SESSIONS, &services)?;
    counters.iter().try_for_each(|name| all.counts(name, 10))?;
    all.write("jobs", 4)?;
    for name in others {
        all.client(&["commit", name, "before"])?;
        all.client(&["earliest", name])?;
        all.client(&["work", name, "2"])?;
    }
    all.project.kbo.expect(0, INSTANT)?;
    let address = crate::e2e::branch::start(&all.project.kbo, &[])?;
    let kcat = |args: &[&str]| all.project.run(Command::new("kcat").args(["-b", &address]).args(args));
    let topics = kcat(&["-L"])?;
    for own in ["__consumer_offsets", "__transaction_state", "__share_group_state"] {
        ensure!(topics.contains(&format!("{own:?} with 1 partitions")), "{topics}");
    }
    for (counter, name) in counters.into_iter().zip(others) {
        all.client_at(&address, &["commit", name, "after"])?;
        let found = [
            all.client_at(&address, &["offsets", counter])?,
            all.client_at(&address, &["work", name, "2"])?,
            kcat(&["-Cqe", "-t", name])?,
        ];
        let words = found.iter().flat_map(|text| text.lines());
        ensure!(words.eq(["10", "2", "3", "before", "after"]), "{name}: {found:?}");
    }
    Ok(())
}

#[derive(Debug, Clone, Copy)]
enum Move {
    /// A transaction in `ledger`, and events for the counter.
    Work,
    Backup {
        is_instant: bool,
    },
    /// To the backup with this number, modulo those that exist.
    Reset(usize),
    Topic(usize),
}

/// What clients must read.
#[derive(Clone)]
struct Model {
    ledger: Vec<String>,
    events: usize,
}

/// `KBO_SEED` repeats a sequence.
fn random(scene: &mut Scene) -> Result<()> {
    use Move::{Backup, Reset, Topic, Work};
    let seed = std::env::var("KBO_SEED").map_or_else(|_| Ok(fastrand::u64(..)), |seed| seed.parse())?;
    crate::say(&format!("KBO_SEED={seed}"));
    let mut dice = fastrand::Rng::with_seed(seed);
    let [instant, cold] = [true, false].map(|is_instant| Backup { is_instant });
    // The topic gets ahead of its coordinator. Kafka then reads its log again, as after a crash, before the producer comes.
    let mut moves = vec![
        Work,
        instant,
        Work,
        cold,
        Work,
        cold,
        Reset(0),
        Topic(2),
        instant,
        Work,
        Reset(3),
        Work,
    ];
    for _ in 0..5 {
        let backup = dice.usize(..);
        moves.extend([0, 1].map(|_| [instant, cold, Reset(backup), Topic(backup / 7)][dice.usize(..4)]));
        moves.push(Work);
    }
    let settings = format!("{SHORT_SESSION} processing.guarantee=exactly_once_v2");
    let all = Applications::up(scene, LONG_SESSIONS, &[counter("app", &settings, "")])?;
    let (mut now, mut backups) = (
        Model {
            ledger: vec![],
            events: 10,
        },
        Vec::<Model>::new(),
    );
    for (number, next) in moves.into_iter().enumerate() {
        let played = play(&all, (number, next), &mut now, &mut backups).and_then(|()| {
            let ledger = all.read("ledger")?;
            ensure!(
                ledger == now.ledger,
                "the ledger has {ledger:?} instead of {:?}",
                now.ledger
            );
            Ok(())
        });
        played.with_context(|| format!("move {number}, {next:?}, of KBO_SEED={seed}"))?;
    }
    Ok(())
}

fn play(
    all: &Applications<'_>,
    (number, next): (usize, Move),
    now: &mut Model,
    backups: &mut Vec<Model>,
) -> Result<()> {
    let (kbo, count) = (&all.project.kbo, backups.len());
    match next {
        Move::Work => {
            now.ledger.push(number.to_string());
            all.client(&["commit", "ledger", &number.to_string()])?;
            now.events += 3;
            all.write("events", 3)?;
            all.counts("app", now.events)?;
        }
        Move::Backup { is_instant } => {
            let mode = if is_instant { INSTANT } else { &["backup", "--cold"] };
            kbo.expect(0, &[mode, &["--name", &format!("seed-{count}")]].concat())?;
            backups.push(now.clone());
        }
        Move::Reset(backup) => {
            kbo.expect(0, &["reset", &format!("seed-{}", backup % count)])?;
            *now = backups[backup % count].clone();
        }
        Move::Topic(backup) => {
            kbo.expect(
                0,
                &[
                    "restore",
                    &format!("seed-{}", backup % count),
                    "--topic",
                    "ledger",
                    "--yes",
                ],
            )?;
            now.ledger.clone_from(&backups[backup % count].ledger);
        }
    }
    Ok(())
}
