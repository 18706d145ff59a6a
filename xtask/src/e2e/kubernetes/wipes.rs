//! An init container that empties the claim of a Kafka that cannot be frozen.

use anyhow::{Context, Result, ensure};

use super::{Case, Site};
use crate::lab::Chart;

pub(super) const CASES: &[Case] = &[Case::new("a_lone_pod_loses_nothing_to_its_init_container", wiped)
    .step_of(Chart::LONE.name)
    .long()];

const WIPE: &str = "rm -rf $TOP/* $TOP/.[a-z]*";

/// Gives the next pod an init container with this script, and with a mount and a variable that Kafka's container lacks.
fn initialise(site: &Site, script: &str) -> Result<()> {
    let filter = format!(
        r#".spec.updateStrategy = {{type: "OnDelete"}} | .spec.template.spec |= (
            .containers[0].command = ["sh", "-c", "CLUSTER_ID=$CLUSTER_UUID exec /etc/confluent/docker/run"] |
            .volumes = [{{name: "scripts", configMap: {{name: "scripts"}}}}] |
            .initContainers = [.containers[0] | {{name: "clean", image, securityContext, command: ["sh", "-c", "{script}"],
                env: [{{name: "TOP", value: "/mnt"}}],
                volumeMounts: [{{name: "data", mountPath: "/mnt"}}, {{name: "scripts", mountPath: "/scripts"}}]}}])"#
    );
    site.edit_statefulset("kafka", &filter)
}

fn wiped(site: &mut Site) -> Result<()> {
    site.admin(&format!(
        "kubectl create configmap scripts --from-literal 'init.sh={WIPE}'"
    ))?;
    initialise(site, "true")?;
    site.expect(0, "backup --cold --name first")?;
    for command in ["backup --cold", "restore first --yes"] {
        let digest = site.write()?;
        initialise(site, "sh /scripts/init.sh")?;
        let ran = site.expect(4, command)?.says("wiped")?;
        let way = ran.ways_back().pop().context("kbo names no way back")?.join(" ");
        initialise(site, "true")?;
        site.expect(0, &way)?;
        site.expect(0, "start")?;
        site.has(&digest)?;
        ran.says("its init container clean")?.says("the window is longer")?;
    }
    edited(site)?;
    initialise(site, WIPE)?;
    let refused = site.expect(3, "backup")?.says("do not replace the pod")?;
    ensure!(
        !refused.tells("shareProcessNamespace"),
        "the hint would replace the pod"
    );
    site.renew()
}

/// Records that have survived a script say nothing about its next version.
fn edited(site: &mut Site) -> Result<()> {
    let patch = |script| format!(r#"kubectl patch configmap scripts -p '{{"data":{{"init.sh":"{script}"}}}}'"#);
    site.admin(&patch("true"))?;
    initialise(site, "sh /scripts/init.sh")?;
    site.expect(0, "restart")?;
    site.write()?;
    site.expect(0, "restart")?;
    ensure!(!site.expect(0, "check")?.tells("in doubt"), "the doubt has not ended");
    site.admin(&patch(WIPE))?;
    site.expect(3, "check")?.says("in doubt").map(drop)
}
