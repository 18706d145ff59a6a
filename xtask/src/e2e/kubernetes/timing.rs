//! The measurements of `cargo xtask bench --kubernetes`, on the look-alike of Bitnami's chart.

use std::time::Instant;

use anyhow::{Context, Result};

use super::Site;
use crate::lab::{Chart, Kubernetes};

const DELETE: &str = "kubectl delete pods -l app=kafka";

/// The least that any cold backup needs: no pod is replaced before all have ended.
const HOLD: &str = r#"pods=$(echo pod/kafka-controller-{0,1,2})
    kubectl patch $pods -p '{"metadata":{"finalizers":["lab/hold"]}}'; kubectl delete $pods --wait=false
    kubectl wait $pods --timeout 2m --for 'jsonpath={.status.phase}=Failed'; kubectl patch $pods -p '{"metadata":{"finalizers":null}}'
    while kubectl get pods -l app=kafka -o 'jsonpath={.items[*].metadata.deletionTimestamp}' | grep .; do :; done"#;

/// Waits until the log of each new pod says that Kafka serves.
const AWAIT: &str = r#"until set -- $(kubectl get pods -l app=kafka -o 'jsonpath={.items[*].metadata.uid}'); [ $# = 3 ]; do :; done
    for pod; do timeout 300 sh -c "until grep -qs 'Kafka Server started' ${KUBECONFIG%/*}/log/pods/*_$pod/kafka/*; do sleep 0.1; done"; done"#;

const TAR: &str = "for n in 0 1 2; do kubectl exec kafka-controller-$n -c kafka -- tar -cS -C /bitnami/kafka data >$n.tar & done; wait";

/// Each pair has the figure without kbo, and that with it.
#[derive(Default)]
pub(crate) struct Timing {
    pub(crate) windows: Vec<[f64; 2]>,
    /// Beside a deletion that holds the pods until all have ended.
    pub(crate) held: Vec<[f64; 2]>,
    /// MB of log dirs a second.
    pub(crate) rates: Vec<[f64; 2]>,
    pub(crate) status_seconds: f64,
}

fn seconds<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let begun = Instant::now();
    work().map(|_| begun.elapsed().as_secs_f64())
}

pub(crate) fn measure(pairs: usize) -> Result<Timing> {
    let program = crate::test::kbo_for_benchmarks()?;
    let (mut site, mut timing) = (
        Site::new(Kubernetes::up()?, Chart::BITNAMI, program)?,
        Timing::default(),
    );
    site.renew()?;
    site.client("produce --topic plain --size 4000 --bytes 500000000")?;
    // The first restart also finishes the work that the load has caused.
    site.expect(0, "restart")?;
    timing.status_seconds = seconds(|| site.expect(0, "status"))?;
    for _ in 0..pairs {
        let mut by_hand = |stop| {
            let time = seconds(|| site.admin(&format!("{stop}\n{AWAIT}")))?;
            site.ready().map(|()| time)
        };
        let (deleted, held) = (by_hand(DELETE)?, by_hand(HOLD)?);
        let report = site.kbo.json(&site.words("backup --cold"))?["data"].take();
        let window = report["window_seconds"].as_f64().context("the run has no window")?;
        timing.windows.push([deleted, window]);
        timing.held.push([held, window]);
        let mut phases = report["phases"].as_array().into_iter().flatten();
        let archiving = phases
            .find(|phase| phase["phase"] == "archiving")
            .and_then(|phase| phase["seconds"].as_f64());
        let times = [
            seconds(|| site.admin(TAR))?,
            archiving.context("the run has not archived")?,
        ];
        let bytes: f64 = site.admin("du -cb ?.tar | tail -1 | cut -f1; rm ?.tar")?.parse()?;
        timing.rates.push(times.map(|seconds| bytes / 1e6 / seconds));
    }
    Ok(timing)
}
