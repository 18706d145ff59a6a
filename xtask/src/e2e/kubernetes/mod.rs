//! kbo on a real Kubernetes, as a user who has only the Role that kbo prints. After every case all pods must run, without a finalizer
//! or a Job of kbo.

mod cases;
mod faults;
mod nightly;
mod site;
pub(crate) mod timing;
mod wipes;

use std::time::Instant;

use anyhow::Result;

use super::case::verdict;
use super::{Choice, Tally};
use crate::lab::{Chart, Kubernetes};
use site::Site;

type Case = super::Case<Site>;

/// The journey of a case is its chart.
const CHARTS: [Chart; 5] = [Chart::PLAIN, Chart::SPLIT, Chart::LONE, Chart::BITNAMI, Chart::STRIMZI];

fn journeys(choice: &Choice) -> Vec<super::Journey<Site>> {
    let cases = [cases::CASES, faults::CASES, nightly::CASES, wipes::CASES].concat();
    choice.journeys(cases, |case| case.journey.unwrap_or(Chart::PLAIN.name))
}

/// The selected journeys with their steps.
pub(crate) fn listed(choice: &Choice) -> Vec<(&'static str, Vec<&'static str>)> {
    let journeys = journeys(choice).into_iter();
    journeys
        .map(|journey| (journey.name, journey.steps.iter().map(|case| case.name).collect()))
        .collect()
}

/// The beginnings of the names of all long cases. Those with the same one share a Kubernetes.
pub(crate) const LONG: [&str; 10] = [
    "a_lone_pod_",
    "split_pods_",
    "plain_pods_",
    "bitnamis_pods_",
    "strimzis_pods_",
    "pods_are_released_",
    "pods_survive_",
    "a_cronjob_",
    "a_pod_gets_",
    "a_pod_passes_",
];

pub(crate) fn suite(choice: &Choice) -> Result<Tally> {
    let (mut tally, mut cluster) = (Tally::default(), Kubernetes::up()?);
    for journey in journeys(choice) {
        let chart = CHARTS
            .into_iter()
            .find(|chart| chart.name == journey.name)
            .unwrap_or(Chart::PLAIN);
        let (mut site, mut is_sound) = (Site::new(cluster, chart, crate::test::kbo_program()?)?, false);
        for case in journey.steps {
            if !is_sound {
                site.renew()?;
            }
            let (begun, seen) = (Instant::now(), site.kbo.runs());
            let result = (case.prove)(&mut site).and_then(|()| site.is_as_found());
            is_sound = result.is_ok();
            if !is_sound {
                crate::say(&site.kbo.output_since(seen.max(site.kbo.runs().saturating_sub(2))));
                crate::say(&site.admin("kubectl get pods,jobs").unwrap_or_default());
            }
            tally.count(verdict(case.name, begun, result));
        }
        site.uninstall()?;
        cluster = site.cluster;
    }
    Ok(tally)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_tier_has_every_long_case() {
        for case in [cases::CASES, faults::CASES, nightly::CASES, wipes::CASES].concat() {
            assert_eq!(
                case.is_long,
                LONG.iter().any(|name| case.name.contains(name)),
                "{}",
                case.name
            );
        }
    }
}
