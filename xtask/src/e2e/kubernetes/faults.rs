//! The cells of the fault matrix for pods.

use anyhow::{Context, Result, ensure};

use super::site::PATIENCE;
use super::{Case, Site};
use crate::e2e::kbo::Running;
use crate::e2e::nodes::wait_until;

const COLD: &str = "backup --cold";
const RESTORE: &str = "restore seed --yes --full";

const AGENTS: &str = "kubectl get pods -l app.kubernetes.io/name=kbo-agent -o name";

/// `ours PATTERN` lists processes of the lab's Kubernetes.
const OURS: &str =
    r#"ours() { for pid in $(pgrep -f "$1"); do ! grep -qs kbo-kube /proc/$pid/cgroup || echo $pid; done; }"#;

pub(super) const CASES: &[Case] = &[
    Case::new(
        "pods_are_released_if_kbo_and_its_agents_are_killed_before_the_deletion",
        undeleted,
    )
    .long(),
    Case::new("pods_are_released_if_kbo_is_killed_while_they_stop", |site| {
        alone(site, COLD, "stop kafka-2", None)
    })
    .long(),
    Case::new(
        "pods_are_released_if_kbo_and_all_agents_pods_are_killed_in_the_window",
        |site| alone(site, COLD, "stop kafka-0", Some("kafka")),
    )
    .long(),
    Case::new(
        "pods_are_released_if_kbo_and_an_agents_pod_are_killed_after_the_swap",
        |site| alone(site, RESTORE, "swap data of kafka-1", Some("kafka-1")),
    )
    .long(),
    Case::new(
        "pods_are_released_if_kbo_is_killed_while_they_start_on_restored_data",
        |site| alone(site, RESTORE, "start kafka-2", None),
    )
    .long(),
    Case::new(
        "pods_are_released_by_the_command_that_status_names_if_their_namespace_is_deleted",
        namespace_deleted,
    )
    .long(),
    Case::new("pods_are_released_once_their_agents_have_their_rights_again", disowned).long(),
    Case::new("pods_survive_a_kill_after_the_swap_with_a_recovery_at_once", recovered).long(),
    Case::new("pods_survive_an_interrupt_after_the_swap", interrupted).long(),
    Case::new("pods_survive_the_loss_of_an_agents_pod_in_the_window", |site| {
        disturbed(site, |site, _| {
            site.admin(&format!("kubectl delete --now $({AGENTS} | grep kafka-2)"))
        })
    })
    .long(),
    Case::new("pods_survive_the_loss_of_all_connections_in_the_window", |site| {
        disturbed(site, |site, kbo| {
            site.admin(&format!("kill -9 $(pgrep --parent {} kubectl)", kbo.pid()))
        })
    })
    .long(),
    Case::new("pods_survive_somebody_who_removes_the_finalizer", |site| {
        disturbed(site, |site, _| {
            site.admin(r#"kubectl patch pod kafka-2 -p '{"metadata":{"finalizers":null}}'"#)
        })
    })
    .long(),
    Case::new(
        "pods_survive_a_kill_of_kbo_and_its_agents_while_they_are_frozen",
        frozen,
    )
    .long(),
    Case::new("pods_survive_bytes_that_exec_drops", dropped).long(),
];

/// Starts a command, and suspends it after a step.
fn paused(site: &Site, line: &str, step: &str) -> Result<Running> {
    let mut kbo = site.spawn(line)?;
    kbo.await_steps(&[step.to_owned()])?;
    kbo.signal("-STOP").map(|()| kbo)
}

fn settled(site: &Site) -> Result<()> {
    wait_until("no Job or finalizer is left", PATIENCE, || {
        Ok(site.leftovers()?.is_empty())
    })
}

/// Kills kbo, and the pods of the agents whose names contain `agents`. The Jobs must bring the latest records back by themselves.
fn alone(site: &mut Site, line: &str, step: &str, agents: Option<&str>) -> Result<()> {
    site.seed()?;
    let digest = site.write()?;
    paused(site, line, step)?.kill()?;
    if let Some(agents) = agents {
        site.admin(&format!("kubectl delete --now $({AGENTS} | grep {agents})"))?;
    }
    settled(site)?;
    site.has(&digest)?;
    site.expect(0, "recover")?;
    site.has(&digest)
}

/// The Job must not wait for a stop that was never requested.
fn undeleted(site: &mut Site) -> Result<()> {
    // Half a second lies between the finalizer and the signal, so the processes are looked up before.
    const SCRIPT: &str = r#"agents=$(ours '/kbo-agent/kbo [a]gent')
        exec 3< <(exec timeout 5m kubectl -n plain get pod kafka-2 --watch -o 'jsonpath={.metadata.finalizers}{"\n"}' 2>&-); watch=$!
        read -ru 3; kill -CONT $KBO; grep -q kbo/hold <&3; kill -9 $KBO $agents; kill $watch"#;
    let (digest, pods) = (site.write()?, site.pods()?);
    let mut kbo = site
        .kbo
        .with("KBO_ENGINE_STOP_TIMEOUT_SECONDS", "3600")
        .spawn(&site.words(COLD))?;
    ensure!(kbo.says("phase=preflight")?, "the backup has not begun");
    kbo.signal("-STOP")?;
    site.admin(&format!("KBO={}; {OURS}; {SCRIPT}", kbo.pid()))?;
    settled(site)?;
    site.expect(0, "recover")?;
    ensure!(site.pods()? == pods, "a pod was stopped");
    let suspended = site.admin("kubectl exec kafka-2 -- sh -c \"grep -l '^State:.T' /proc/[0-9]*/status; true\"")?;
    ensure!(suspended.is_empty(), "these stay suspended: {suspended}");
    site.has(&digest)
}

/// The agents, and a Job whose agent is lost, must go on trying.
fn disowned(site: &mut Site) -> Result<()> {
    let digest = site.write()?;
    let kbo = paused(site, COLD, "stop kafka-0")?;
    site.admin("kbo role --instant --namespace plain | kubectl apply -f -")?;
    kbo.kill()?;
    site.admin(&format!("kubectl delete --now $({AGENTS} | grep kafka-2)"))?;
    let log = "kubectl logs $(kubectl get jobs -o name | grep kafka-2) || true";
    wait_until("the Job's own undo has failed", PATIENCE, || {
        Ok(site.admin(log)?.contains("Forbidden"))
    })?;
    site.admin("kbo role --namespace plain | kubectl apply -f -")?;
    settled(site)?;
    site.has(&digest)?;
    site.expect(0, "recover").map(drop)
}

fn recovered(site: &mut Site) -> Result<()> {
    site.seed()?;
    let digest = site.write()?;
    let mut kbo = site
        .kbo
        .with("KBO_LIMITS_LEASE_GRACE_SECONDS", "3600")
        .spawn(&site.words(RESTORE))?;
    kbo.await_steps(&["swap data of kafka-0".to_owned()])?;
    kbo.kill()?;
    site.expect(1, "status")?.says("finalizer holds the pod of kafka-2")?;
    site.expect(0, "recover")?;
    site.has(&digest)?;
    settled(site)
}

fn interrupted(site: &mut Site) -> Result<()> {
    site.seed()?;
    let digest = site.write()?;
    let kbo = paused(site, RESTORE, "start kafka-0")?;
    kbo.interrupt()?;
    kbo.signal("-CONT")?;
    kbo.end()?.expect(130)?;
    site.has(&digest)
}

/// A restore must succeed or be undone, and say which.
fn disturbed(site: &mut Site, fault: fn(&Site, &Running) -> Result<String>) -> Result<()> {
    let (seed, latest) = (site.seed()?, site.write()?);
    let kbo = paused(site, RESTORE, "stop kafka-2")?;
    fault(site, &kbo)?;
    kbo.signal("-CONT")?;
    match kbo.end()? {
        ran if ran.is_done() => site.has(&seed)?,
        ran => ran.expect(1).and_then(|_| site.has(&latest))?,
    }
    settled(site)
}

/// Once a Kafka stands still, this kills kbo and all agents.
fn frozen(site: &mut Site) -> Result<()> {
    const SCRIPT: &str = r#"kafkas=$(ours 'kafka[.]Kafka'); agents=$(ours '/kbo-agent/kbo [a]gent')
        kill -CONT $KBO
        while [ -e /proc/$KBO/exe ]; do for kafka in $kafkas; do
          read -r _ _ state _ </proc/$kafka/stat
          [ $state != T ] || { kill -9 $KBO $agents; exit; }
        done; done; exit 1"#;
    let digest = site.write()?;
    let mut kbo = site.spawn("backup --instant")?;
    ensure!(kbo.says("link data of")?, "the backup has not begun");
    kbo.signal("-STOP")?;
    site.admin(&format!("KBO={}; {OURS}; {SCRIPT}", kbo.pid()))?;
    site.has(&digest)?;
    site.expect(0, "recover")?;
    settled(site)
}

/// A kubectl that leaves out some bytes in the middle of what an agent sends, and then of what it gets.
fn dropped(site: &mut Site) -> Result<()> {
    site.admin(
        r#"mkdir -p lossy; cat >lossy/kubectl <<END
#!/bin/bash
case "\$*" in *"echo ready"*) exec > >(dd bs=64K iflag=count_bytes count=9600K status=none; head -c 1000 >/dev/null; exec cat) ;; esac
exec $(type -P kubectl) "\$@"
END
        chmod +x lossy/kubectl"#,
    )?;
    site.client("produce --topic plain --bytes 60000000 --size 4000")?;
    let path = format!("{}/lossy:{}", site.kbo.scratch().display(), site.cluster.search_path());
    let backups = |site: &Site| {
        Ok::<_, anyhow::Error>(
            site.kbo.json(&site.words("list"))?["data"]
                .as_array()
                .context("no list")?
                .len(),
        )
    };
    let before = backups(site)?;
    site.kbo
        .with("PATH", &path)
        .expect(1, &site.words("backup --instant"))?
        .says("archive data of")?;
    ensure!(backups(site)? == before, "a backup with a gap is listed");
    site.expect(0, "backup --instant")?;
    let (digest, pods) = (site.write()?, site.pods()?);
    site.admin("sed -i 's/> >(/< <(/' lossy/kubectl")?;
    site.kbo
        .with("PATH", &path)
        .expect(1, &site.words("restore latest --yes --full"))?
        .says("stage data of")?;
    ensure!(site.pods()? == pods, "a pod was stopped for data with a gap");
    site.has(&digest)?;
    settled(site)
}

fn namespace_deleted(site: &mut Site) -> Result<()> {
    let seed = site.seed()?;
    let kbo = paused(site, COLD, "stop kafka-0")?;
    site.admin("kubectl delete namespace plain --wait=false")?;
    wait_until("the agents are gone", PATIENCE, || Ok(site.admin(AGENTS)?.is_empty()))?;
    kbo.kill()?;
    let admin = site.kbo.with("KUBECONFIG", site.cluster.path("state/admin.conf"));
    let status = admin
        .expect(1, &site.words("status --json"))?
        .says("finalizer holds the pod kafka-2")?
        .document()?;
    let error = status["data"]["nodes"][2]["error"].as_str().unwrap_or_default();
    let (_, command) = error.split_once("release it: ").context("status names no command")?;
    site.admin(command.trim_end_matches(')'))?;
    site.admin("kubectl wait pod kafka-2 --for delete")?;
    site.admin(&site.commands_of("troubleshooting.md", "kbo/hold")?)?;
    wait_until("the namespace is gone", PATIENCE, || {
        Ok(site.admin("kubectl get namespace plain --ignore-not-found")?.is_empty())
    })?;
    site.install(super::site::ID)?;
    site.expect(0, "restore seed --yes")?;
    site.has(&seed)
}
