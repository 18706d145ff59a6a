//! The commands on each chart.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::site::{DIGEST, ID, PATIENCE};
use super::{Case, Site};
use crate::e2e::nodes::wait_until;
use crate::e2e::stops::{ENDED, stop_seconds};
use crate::e2e::{branch, data};
use crate::lab::Chart;

const BITNAMI: &str = Chart::BITNAMI.name;

pub(super) const CASES: &[Case] = &[
    Case::new(
        "a_statefulset_is_backed_up_and_reset_with_its_role_alone",
        backed_up_and_reset,
    ),
    Case::new(
        "plain_pods_refuse_what_does_not_apply_and_name_a_missing_right",
        refusals,
    )
    .long(),
    Case::new("plain_pods_get_an_instant_backup_and_one_topic_back", |site| {
        restored(site, "--instant")
    })
    .long(),
    Case::new("plain_pods_restart_by_a_written_configuration", restarted).long(),
    Case::new("plain_pods_are_rehearsed_and_branched", |site| {
        site.seed().and_then(|seed| elsewhere(site, "seed", &seed))
    })
    .long(),
    Case::new("plain_pods_come_back_into_a_new_namespace", |site| {
        reinstalled(site, "variable CLUSTER_ID of the StatefulSet kafka")
    })
    .long(),
    Case::new("split_pods_get_a_backup_and_one_topic_back", |site| {
        restored(site, "--cold")
    })
    .step_of(Chart::SPLIT.name)
    .long(),
    Case::new("split_pods_come_back_on_their_old_claims", on_old_claims)
        .step_of(Chart::SPLIT.name)
        .long(),
    Case::new(
        "split_pods_are_not_stopped_if_they_or_their_data_would_not_come_back",
        endangered,
    )
    .step_of(Chart::SPLIT.name)
    .long(),
    Case::new("a_lone_pod_gets_agents_that_fit_its_namespace", fitted)
        .step_of(Chart::LONE.name)
        .long(),
    Case::new("a_lone_pod_is_told_from_a_namesake_and_misses_its_sibling", recognised)
        .step_of(Chart::LONE.name)
        .long(),
    Case::new("a_lone_pod_gets_an_instant_backup_and_one_topic_back", |site| {
        restored(site, "--instant")
    })
    .step_of(Chart::LONE.name)
    .long(),
    Case::new("a_lone_pod_comes_back_into_a_new_namespace", |site| {
        reinstalled(site, "key id of the Secret cluster")
    })
    .step_of(Chart::LONE.name)
    .long(),
    Case::new("bitnamis_pods_get_a_backup_and_one_topic_back", |site| {
        restored(site, "--cold")
    })
    .step_of(BITNAMI)
    .long(),
    Case::new("bitnamis_pods_stop_together_although_one_answers_late", late)
        .step_of(BITNAMI)
        .long(),
    Case::new("bitnamis_pods_stop_in_seconds_although_one_is_left_behind", left_behind)
        .step_of(BITNAMI)
        .long(),
    Case::new("bitnamis_pods_are_frozen_after_the_setting_that_kbo_names", frozen)
        .step_of(BITNAMI)
        .long(),
    Case::new("bitnamis_pods_are_rehearsed_and_branched", |site| {
        site.seed().and_then(|seed| elsewhere(site, "seed", &seed))
    })
    .step_of(BITNAMI)
    .long(),
    Case::new("bitnamis_pods_come_back_into_a_new_namespace", |site| {
        reinstalled(site, "key cluster-id of the Secret kafka-kraft")
    })
    .step_of(BITNAMI)
    .long(),
    Case::new(
        "strimzis_pods_are_backed_up_without_a_stop_and_never_restored",
        operated,
    )
    .step_of(Chart::STRIMZI.name)
    .long(),
    Case::new("a_pod_gets_the_program_of_its_architecture", |site| {
        stand_in(site, "foreign-pod")
    })
    .step_of(Chart::STRIMZI.name)
    .long(),
    Case::new("a_pod_passes_the_suites_of_all_ports", |site| stand_in(site, "pods"))
        .step_of(Chart::STRIMZI.name)
        .long(),
];

/// It has pods of its own, and takes only the image from the chart.
fn stand_in(site: &mut Site, test: &str) -> Result<()> {
    let mut built = crate::test::artefacts()?
        .iter()
        .filter(|one| one["target"]["name"] == "agent_process");
    let program = built
        .find_map(|one| one["executable"].as_str())
        .context("agent_process is not built")?;
    let image = "$(kubectl get pods -o 'jsonpath={.items[0].spec.containers[0].image}')";
    site.admin(&format!("timeout 40m '{program}' {test} {image}")).map(drop)
}

fn backed_up_and_reset(site: &mut Site) -> Result<()> {
    let spec = "kubectl get statefulsets -o 'jsonpath={.items[*].metadata.generation}'";
    let (generation, seed) = (site.admin(spec)?, site.seed()?);
    ensure!(site.write()? != seed, "the digest misses new records");
    let pods = site.pods()?;
    site.kbo
        .with("KBO_LIMITS_FREEZE_MS", "1000")
        .expect(0, &site.words("backup --instant"))?;
    ensure!(site.pods()? == pods, "an instant backup has replaced a pod");
    site.expect(0, "reset seed")?;
    ensure!(site.leftovers()?.is_empty(), "a Job or a finalizer has outlasted kbo");
    ensure!(site.admin(spec)? == generation, "kbo has changed the StatefulSet");
    site.has(&seed)
}

fn refusals(site: &mut Site) -> Result<()> {
    let pods = site.pods()?;
    for (line, why) in [
        ("stop", "only for the time of a run"),
        ("run", "StatefulSet creates and removes"),
        ("remove", "StatefulSet creates and removes"),
        ("format", "formats an empty claim"),
        ("certs deploy", "from Secrets"),
    ] {
        site.expect(3, line)?.says(why)?;
    }
    for (rule, right, code) in [
        ("pods/exec", "create pods/exec", 3),
        ("portforward", "get pods/portforward", 3),
        // An instant backup would still run.
        ("patch", "patch pods", 0),
    ] {
        site.admin(&format!(
            "kbo role --namespace plain | grep -v {rule} | kubectl apply -f -"
        ))?;
        site.follow(&site.expect(code, "check")?.says(right)?, "kbo role")?;
    }
    site.admin("kubectl delete serviceaccount kbo")?;
    site.follow(&site.expect(3, "check")?, "kbo role")?;
    let policy = crate::lab::workspace()?.join("xtask/lab/kubernetes/undeletable.yml");
    let is_deletable = || site.admin("kubectl delete --dry-run=server pod kafka-0").is_ok();
    site.admin(&format!("kubectl apply -f '{}'", policy.display()))?;
    wait_until("the policy applies", PATIENCE, || Ok(!is_deletable()))?;
    let refusal = site.expect(3, "restart");
    site.admin(&format!("kubectl delete -f '{}'", policy.display()))?;
    refusal?.says("this pod stays")?;
    // Such a StatefulSet does not come up again after a stop of all its pods.
    let patch = |container: &str| {
        format!(
            r#"kubectl patch statefulset kafka -p '{{"spec":{{"updateStrategy":{{"rollingUpdate":{{"partition":3}}}},"template":{{"spec":{{"containers":[{container}]}}}}}}}}'"#
        )
    };
    for (container, place) in [
        (
            r#"{"name":"x","image":"x","args":["--kafka.server=localhost:9092"]}"#,
            "sidecar x",
        ),
        (
            r#"{"name":"x","env":[{"name":"PORT","value":"9092"}],"startupProbe":{"exec":{"command":["nc -z localhost $PORT"]}}}"#,
            "startupProbe",
        ),
        (
            r#"{"name":"x","$patch":"delete"},{"name":"kafka","readinessProbe":{"tcpSocket":{"port":9092}}}"#,
            "readinessProbe",
        ),
    ] {
        site.admin(&patch(container))?;
        site.expect(3, "restart")?.says("OrderedReady")?.says(place)?;
    }
    site.admin(&patch(r#"{"name":"kafka","readinessProbe":null}"#).replace(":3", ":0"))?;
    site.expect(0, "check")?;
    site.expect(0, "status")?.says("3 of 3 nodes run")?;
    ensure!(site.pods()? == pods, "a refusal has replaced a pod");
    Ok(())
}

/// On a busy machine, an agent of a higher class would starve Kafka.
fn fitted(site: &mut Site) -> Result<()> {
    let kbo = site.spawn("check")?;
    let classes = site.admin(
        "timeout 2m sh -c 'until kubectl -n lone get pods -o name | grep -q kbo-; do :; done'
        kubectl get pods -o 'jsonpath={.items[*].status.qosClass}'",
    )?;
    kbo.end()?.expect(0)?;
    ensure!(classes == "BestEffort BestEffort", "Kafka and its agent are {classes}");

    site.admin(
        r#"echo '{"apiVersion":"v1","kind":"LimitRange","metadata":{"name":"team"},"spec":{"limits":[{"type":"Container",
            "min":{"cpu":"200m"},"maxLimitRequestRatio":{"memory":"2"},"default":{"cpu":"1","memory":"2Gi"}}]}}' | kubectl create -f -
        kubectl delete pod kafka-0 --now"#,
    )?;
    site.ready()?;
    let refusal = site.expect(3, "check");
    let fitting = site.kbo.with("KBO_KUBERNETES_AGENT_MILLICPU", "200");
    let passed = (fitting.with("KBO_KUBERNETES_AGENT_MEMORY_MIB", "512")).expect(0, &site.words("check"));
    site.admin("kubectl delete limitrange team")?;
    refusal?.says("minimum cpu")?.says("KBO_KUBERNETES_AGENT_MILLICPU")?;
    passed.map(drop)
}

fn recognised(site: &mut Site) -> Result<()> {
    site.expect(0, "list")?;
    site.admin("sed 's/10.96.0.1/&:443/' ${KUBECONFIG%/*}/lone.conf >namesake.conf")?;
    let namesake = site.kbo.with("KUBECONFIG", site.kbo.scratch().join("namesake.conf"));
    let moved = namesake.expect(0, &site.words("list"))?.says("rename-context");

    site.admin("kubectl cordon node; kubectl scale statefulset kafka --replicas 2")?;
    let listed = site.expect(0, "list");
    site.admin(
        "kubectl scale statefulset kafka --replicas 1; kubectl wait pod kafka-1 --for delete
        kubectl delete pvc data-kafka-1; kubectl uncordon node",
    )?;
    listed?.says("kafka-1 is left out: it does not run")?;
    moved.map(drop)
}

fn endangered(site: &mut Site) -> Result<()> {
    site.expect(0, "backup --instant")?;
    site.expect(0, "init --yes --force --out turned.toml")?;
    site.admin("sed -i '/^node_id/d; s/kafka-0/FIRST/; s/kafka-1/kafka-0/; s/FIRST/kafka-1/' turned.toml")?;
    site.kbo
        .expect(3, &["--config", "turned.toml", "restart"])?
        .says("which kbo starts later")?;

    site.admin(
        "kubectl exec kafka-0 -c sidecar -- touch /tmp/ill; kubectl wait pod kafka-0 --for condition=Ready=false",
    )?;
    // A new pod gets time to become ready.
    wait_until("the pod counts as stuck", PATIENCE, || {
        Ok(site.kbo.run(&site.words("restart --dry-run"))?.tells("which it is not"))
    })?;
    site.expect(3, "reset latest")?.says("only when kafka-0 is ready")?;
    site.admin("kubectl exec kafka-0 -c sidecar -- rm /tmp/ill")?;

    site.edit_statefulset(
        "kafka",
        r#".spec.updateStrategy.rollingUpdate.partition = 1 | .spec.template.spec.containers[1] |=
            (.volumeMounts[0].mountPath = "/var/lib/kafka" | .env[-1].value = "/var/lib/kafka/data")"#,
    )?;
    let covers = "a volume of the image covers /var/lib/kafka/data";
    wait_until("the new pod runs", PATIENCE, || {
        Ok(site.kbo.run(&site.words("restart --dry-run"))?.tells(covers))
    })?;
    site.expect(3, "restart")?.says(covers)?;
    site.renew()
}

fn restored(site: &mut Site, mode: &str) -> Result<()> {
    let digest = site.write()?;
    site.expect(0, &format!("backup {mode}"))?;
    site.client("delete --topic plain transactional")?;
    site.expect(0, "restore latest --yes")?;
    site.has(&digest)?;
    site.client("delete --topic plain")?;
    site.client("produce --topic transactional --bytes 100000")?;
    let mut expected = site.client("digest --topic transactional")?["topics"].take();
    expected["plain"] = digest["topics"]["plain"].clone();
    site.expect(0, "restore latest --topic plain --yes")?;
    ensure!(
        site.client(DIGEST)?["topics"] == expected,
        "the topic is not back, or the other one has changed"
    );
    let secrets = site.admin("grep -rl -e of-brokers -e of-clients . || true")?;
    ensure!(secrets.is_empty(), "passwords are in {secrets}");
    Ok(())
}

fn restarted(site: &mut Site) -> Result<()> {
    let digest = site.write()?;
    site.expect(0, "init --yes --force --out written.toml")?;
    for how in [&[][..], &["--rolling"]] {
        let before = site.pods()?;
        site.kbo
            .expect(0, &[&["--config", "written.toml", "restart"], how].concat())?;
        ensure!(
            site.pods()?.split(' ').all(|pod| !before.contains(pod)),
            "a pod was not restarted"
        );
    }
    site.has(&digest)
}

/// Rehearsals and branches run on the engine of the user's machine.
fn elsewhere(site: &mut Site, backup: &str, digest: &Value) -> Result<()> {
    let drill = site.expect(0, &format!("drill {backup}"))?;
    ensure!(!drill.tells("default settings"), "the backup lacks Kafka's settings");
    let address = branch::start(&site.kbo, &site.words(backup))?;
    let served = branch::at(&mut site.cluster.client(site.chart, false)?, &address, DIGEST);
    site.expect(0, "branches remove --all")?;
    data::same(digest, &served?)
}

fn reinstalled(site: &mut Site, place: &str) -> Result<()> {
    let seed = site.seed()?;
    site.uninstall()?;
    site.expect(0, "list")?.says("seed")?;
    site.install("a2JvLWxhYi1vdGhlci1pZA")?;
    let pods = site.pods()?;
    let refusal = site.expect(3, "restore seed --yes")?.says(place)?.says(ID)?;
    ensure!(site.pods()? == pods, "a pod was stopped before the refusal");
    site.follow(&refusal, "kubectl --namespace")?;
    site.expect(0, "restore seed --yes")?;
    site.has(&seed)
}

/// `helm uninstall` keeps the claims, and the next installation draws another id.
fn on_old_claims(site: &mut Site) -> Result<()> {
    let seed = site.seed()?;
    site.admin(
        r#"kubectl patch configmap kafka -p '{"data":{"CLUSTER_ID":"a2JvLWxhYi1vdGhlci1pZA"}}'
        kubectl delete pods -l app=kafka --now"#,
    )?;
    let ends = "kubectl get pods -l app=kafka -o 'jsonpath={.items[*].status.containerStatuses[*].lastState.terminated.reason}'";
    wait_until("the first pod of each StatefulSet fails", PATIENCE, || {
        Ok(site.admin(ends)? == "Error Error")
    })?;
    let refusal = site.expect(3, "restore seed --yes")?.says("ConfigMap kafka")?;
    site.follow(&refusal, "kubectl --namespace")?;
    site.expect(0, "restore seed --yes")?;
    site.has(&seed)
}

/// Such a gap between the signals would leave the first of them without a quorum.
fn late(site: &mut Site) -> Result<()> {
    site.admin(
        r#"printf '#!/bin/sh\nsleep 0.25; exec /bin/grep "$@"' |
            kubectl exec -i kafka-controller-1 -c kafka -- sh -c 'cd /usr/local/sbin; cat >grep; chmod +x grep; [ $(command -v grep) = $PWD/grep ]'"#,
    )?;
    let kbo = site.spawn("restart")?;
    let gap = site.admin(
        r#"for n in 0 1; do timeout 10m kubectl -n bitnami logs -f --timestamps kafka-controller-$n -c kafka >$n.log & done; wait
        for n in 0 1; do line=$(grep -m1 'signal SIGTERM' $n.log); at[n]=$(date -d ${line%% *} +%s%3N); done
        rm ?.log; echo $((at[1] - at[0]))"#,
    )?;
    kbo.end()?.expect(0)?;
    ensure!(gap.parse::<i64>()?.abs() < 125, "the signals were {gap} ms apart");
    Ok(())
}

/// The agent's last question before its signal takes so long that the other voter has gone by then.
fn left_behind(site: &mut Site) -> Result<()> {
    site.admin(
        r#"printf '#!/bin/sh\n[ "$1" != ^PPid: ] || sleep 6; exec /bin/grep "$@"' |
            kubectl exec -i kafka-controller-1 -c kafka -- sh -c 'cd /usr/local/sbin; cat >grep; chmod +x grep'"#,
    )?;
    let digest = site.write()?;
    stop_seconds(&site.expect(0, "--json backup --cold")?.says(ENDED)?)?;
    site.has(&digest)
}

/// The pods also get a sidecar that ignores the signal to end.
fn frozen(site: &mut Site) -> Result<()> {
    let refused = site.expect(3, "backup --instant")?;
    site.edit_statefulset(
        "kafka-controller",
        r#".spec.updateStrategy = {type: "OnDelete"} | .spec.template.spec |=
            (.containers += [.containers[0] | {name: "sidecar", image, securityContext, command: ["sh", "-c", "trap \"\" TERM; sleep 1d"]}])"#,
    )?;
    site.follow(&refused, "kubectl ")?;
    site.expect(0, "restart")?.says("an update waiting")?;
    let digest = site.write()?;
    site.expect(0, "backup --instant")?;
    site.write()?;
    site.expect(0, "reset latest")?;
    site.has(&digest)
}

fn operated(site: &mut Site) -> Result<()> {
    let (pods, digest) = (site.pods()?, site.write()?);
    for line in ["restart", "backup --cold --trust-restart"] {
        site.expect(3, line)?.says("an operator owns the pod")?;
    }
    site.admin("kbo role --instant --namespace strimzi | kubectl apply -f -")?;
    site.expect(0, "backup --name owned")?
        .says("the backup is an instant one")?;
    for line in ["restore latest --yes", "restore latest --topic plain --yes"] {
        site.expect(3, line)?.says("an operator owns the pod")?;
    }
    elsewhere(site, "latest", &digest)?;
    site.client("delete --topic plain")?;
    site.kbo
        .behind(site.cluster.inside())
        .expect(0, &site.words("replay latest --topic plain"))?;
    let count = |digest: &Value| digest["topics"]["plain"]["read_committed"]["count"].clone();
    ensure!(
        count(&site.client(DIGEST)?) == count(&digest),
        "the replay lacks records"
    );
    ensure!(site.pods()? == pods, "the pod was replaced");
    Ok(())
}
