//! Groups the nodes found into clusters, and selects one of them.

use std::collections::{BTreeMap, BTreeSet};

use kbo_core::inventory::Role;
use kbo_transport::survey::{Ignored, Survey, Surveyed};

use super::Site;
use crate::{Error, Outcome};

/// The nodes of one cluster. `members` holds the index of the survey and the index of the node in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cluster {
    id: Option<String>,
    projects: BTreeSet<String>,
    containers: Vec<String>,
    node_ids: BTreeSet<i32>,
    voters: Vec<i32>,
    members: BTreeSet<(usize, usize)>,
}

impl Cluster {
    /// `dev (cluster id X): kafka1, kafka2`
    fn shown(&self) -> String {
        let projects: Vec<&str> = self.projects.iter().map(String::as_str).collect();
        let id = match &self.id {
            Some(id) => format!("cluster id {id}"),
            None => "no cluster id yet".to_owned(),
        };
        let what = match projects.is_empty() {
            true => id,
            false => format!("{} ({id})", projects.join(", ")),
        };
        format!("{what}: {}", self.containers.join(", "))
    }

    /// A value for `--cluster` that selects this cluster only: its compose project, else its id.
    fn own_name<'a>(&'a self, all: &[Cluster]) -> Option<&'a str> {
        let is_own = |name: &&str| all.iter().filter(|other| other.is_called(name)).count() == 1;
        self.project()
            .filter(is_own)
            .or_else(|| self.id.as_deref().filter(is_own))
    }

    /// The compose project of its nodes, if there is exactly one.
    pub(crate) fn project(&self) -> Option<&str> {
        self.projects
            .first()
            .filter(|_| self.projects.len() == 1)
            .map(String::as_str)
    }

    fn is_called(&self, name: &str) -> bool {
        self.id.as_deref() == Some(name) || self.projects.contains(name)
    }

    /// Whether both can be parts of one cluster. Cluster ids are often copied between compose files. A node.id that
    /// occurs in both, or different voters, means that they are separate clusters.
    fn goes_with(&self, other: &Self) -> bool {
        let same_voters = self.voters.is_empty() || other.voters.is_empty() || self.voters == other.voters;
        same_voters && self.node_ids.is_disjoint(&other.node_ids)
    }

    fn take(&mut self, other: Self) {
        self.id = self.id.take().or(other.id);
        self.projects.extend(other.projects);
        self.containers.extend(other.containers);
        self.node_ids.extend(other.node_ids);
        self.members.extend(other.members);
        if self.voters.is_empty() {
            self.voters = other.voters;
        }
    }
}

/// Groups the nodes by cluster id, and by compose project if several projects share an id.
pub(crate) fn clusters(surveys: &[&Survey]) -> Vec<Cluster> {
    let mut parts: BTreeMap<(Option<&str>, Option<&str>), Cluster> = BTreeMap::new();
    for (place, survey) in surveys.iter().enumerate() {
        for (at, node) in survey.nodes.iter().enumerate() {
            let key = (node.cluster_id.as_deref(), node.project.as_deref());
            parts.entry(key).or_default().take(alone(node, (place, at)));
        }
    }
    let mut clusters: Vec<Cluster> = vec![];
    let (unknown, known): (Vec<Cluster>, Vec<Cluster>) = parts.into_values().partition(|part| part.id.is_none());
    for part in known {
        match clusters
            .iter_mut()
            .find(|cluster| cluster.id == part.id && cluster.goes_with(&part))
        {
            Some(cluster) => cluster.take(part),
            None => clusters.push(part),
        }
    }
    // Nodes without a known cluster id (not formatted yet, or with unreadable log dirs) belong to the cluster of
    // their project, else to the only cluster.
    for part in unknown {
        let is_only = clusters.len() == 1;
        let home = clusters
            .iter_mut()
            .find(|cluster| (is_only || !cluster.projects.is_disjoint(&part.projects)) && cluster.goes_with(&part));
        match home {
            Some(cluster) => cluster.take(part),
            None => clusters.push(part),
        }
    }
    clusters
}

/// The nodes of each cluster of one engine; none is empty. Images have a default cluster id, so that proves little: nodes with other
/// voters are another cluster, and so is each combined node if all have the same node.id.
pub(super) fn apart(survey: &Survey) -> Vec<Vec<Surveyed>> {
    let mut groups = vec![];
    for cluster in clusters(&[survey]) {
        let mut by_voters: BTreeMap<&[i32], Vec<Surveyed>> = BTreeMap::new();
        for node in cluster.members.iter().map(|(_, at)| &survey.nodes[*at]) {
            // A broker may know its controllers by their addresses alone.
            let follows = node.voters.is_empty() && node.role == Role::Broker;
            by_voters
                .entry(if follows { &cluster.voters } else { &node.voters })
                .or_default()
                .push(node.clone());
        }
        for nodes in by_voters.into_values() {
            match nodes
                .iter()
                .all(|node| node.role == Role::Combined && node.node_id == nodes[0].node_id)
            {
                true => groups.extend(nodes.into_iter().map(|node| vec![node])),
                false => groups.push(nodes),
            }
        }
    }
    groups
}

fn alone(node: &Surveyed, member: (usize, usize)) -> Cluster {
    Cluster {
        id: node.cluster_id.clone(),
        projects: node.project.iter().cloned().collect(),
        containers: vec![node.container.clone()],
        node_ids: node.node_id.into_iter().collect(),
        voters: node.voters.clone(),
        members: BTreeSet::from([member]),
    }
}

/// Selects the cluster with the given name, or the only one.
///
/// # Errors
/// Fails if several match, or if none has the given name.
pub(crate) fn choose<'a>(clusters: &'a [Cluster], named: Option<&str>) -> Result<Option<&'a Cluster>, Error> {
    let meant: Vec<&Cluster> = match named {
        Some(name) => clusters.iter().filter(|cluster| cluster.is_called(name)).collect(),
        None => clusters.iter().collect(),
    };
    let list = |clusters: &[&Cluster]| {
        clusters
            .iter()
            .map(|cluster| cluster.shown())
            .collect::<Vec<_>>()
            .join("; ")
    };
    match (meant.as_slice(), named) {
        ([], None) => Ok(None),
        ([one], _) => Ok(Some(*one)),
        ([], Some(name)) => {
            let all: Vec<&Cluster> = clusters.iter().collect();
            let text = match all.is_empty() {
                true => "no Kafka node was found".to_owned(),
                false => format!("found: {}", list(&all)),
            };
            Err(Error::new(
                Outcome::Failed,
                format!("no cluster has the id or the compose project {name}, and nothing was written; {text}"),
            )
            .hint("--cluster takes a cluster id or a compose project, as listed here"))
        }
        (several, _) => {
            // The largest first, since a single container is usually a leftover.
            let mut by_size = several.to_vec();
            by_size.sort_by_key(|cluster| std::cmp::Reverse(cluster.containers.len()));
            let hint = match by_size.iter().find_map(|cluster| cluster.own_name(clusters)) {
                Some(name) => format!("choose one, for example with --cluster {name}"),
                None => "format them first, or remove leftover containers".to_owned(),
            };
            Err(Error::new(
                Outcome::Failed,
                format!(
                    "{} clusters were found, and nothing was written: {}",
                    several.len(),
                    list(several)
                ),
            )
            .hint(hint))
        }
    }
}

/// A prompt that lists the clusters. The answer may be a number, an id or a project.
pub(crate) fn question(clusters: &[Cluster]) -> String {
    let lines = clusters.iter().enumerate();
    let lines: String = lines
        .map(|(at, cluster)| format!("{:>3}  {}\n", at + 1, cluster.shown()))
        .collect();
    format!("{} clusters were found:\n{lines}Which one: ", clusters.len())
}

/// The cluster selected by an answer to [`question`].
///
/// # Errors
/// As for [`choose`].
pub(crate) fn answered<'a>(clusters: &'a [Cluster], answer: &str) -> Result<Option<&'a Cluster>, Error> {
    let number = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
    match number.and_then(|at| clusters.get(at)) {
        Some(cluster) => Ok(Some(cluster)),
        None => choose(clusters, Some(answer).filter(|answer| !answer.is_empty())),
    }
}

/// Removes the nodes of other clusters from the surveys and notes the reason.
pub(crate) fn keep(cluster: &Cluster, surveys: &mut [(Site, Survey)]) {
    for (place, (_, survey)) in surveys.iter_mut().enumerate() {
        let (kept, others): (Vec<_>, Vec<_>) = std::mem::take(&mut survey.nodes)
            .into_iter()
            .enumerate()
            .partition(|(at, _)| cluster.members.contains(&(place, *at)));
        survey.nodes = kept.into_iter().map(|(_, node)| node).collect();
        survey.ignored.extend(others.into_iter().map(|(_, node)| Ignored {
            broker: None,
            why: match (&node.project, &node.cluster_id) {
                (Some(project), Some(id)) => format!("a node of another cluster ({project}, {id})"),
                (Some(one), None) | (None, Some(one)) => format!("a node of another cluster ({one})"),
                (None, None) => "a node of another cluster".to_owned(),
            },
            container: node.container,
            image: node.image,
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `name project id node-id voters`, with `-` for a missing value.
    fn survey(nodes: &[&str]) -> Survey {
        let node = |text: &&str| {
            let mut words = text.split(' ').map(|word| (word != "-").then(|| word.to_owned()));
            let mut word = || words.next().flatten();
            Surveyed {
                container_in_pod: None,
                service: None,
                container: word().unwrap(),
                project: word(),
                cluster_id: word(),
                node_id: word().and_then(|id| id.parse().ok()),
                voters: word()
                    .into_iter()
                    .flat_map(|ids| ids.split(',').map(|id| id.parse().unwrap()).collect::<Vec<_>>())
                    .collect(),
                image: "apache/kafka".to_owned(),
                is_running: true,
                role: Role::Combined,
                config: None,
                other_config: Default::default(),
                config_is_one_file: false,
                properties: None,
                data: vec![],
                evidence: String::new(),
                warnings: vec![],
            }
        };
        Survey {
            nodes: nodes.iter().map(node).collect(),
            ignored: vec![],
            services: vec![],
        }
    }

    fn grouped(surveys: &[&[&str]]) -> Vec<String> {
        let surveys: Vec<Survey> = surveys.iter().map(|nodes| survey(nodes)).collect();
        let clusters = clusters(&surveys.iter().collect::<Vec<_>>());
        clusters.iter().map(|cluster| cluster.containers.join(" ")).collect()
    }

    #[test]
    fn nodes_are_grouped_by_cluster_id_and_by_project_where_an_id_was_copied() {
        assert_eq!(
            grouped(&[&["a1 dev X 1", "a2 dev X 2", "b1 test Y 1", "b2 test Y 2"]]),
            ["a1 a2", "b1 b2"]
        );
        assert_eq!(
            grouped(&[&["a1 dev X 1", "a2 dev X 2", "b1 test X 1", "b2 test X 2"]]),
            ["a1 a2", "b1 b2"]
        );
        // All node.ids differ, but the voters do too.
        assert_eq!(
            grouped(&[&["a1 dev X 1 1", "a2 dev X 2 1", "b1 test X 3 3"]]),
            ["a1 a2", "b1"]
        );
    }

    #[test]
    fn one_cluster_may_be_of_several_projects_or_none() {
        assert_eq!(grouped(&[&["c1 controllers X 1 1", "b1 brokers X 4 1"]]), ["b1 c1"]);
        assert_eq!(
            grouped(&[&["k host-a X 1"], &["k host-b X 2"], &["k host-c X 3"]]),
            ["k k k"]
        );
        assert_eq!(grouped(&[&["k1 - X 1", "k2 - X 2"]]), ["k1 k2"]);
    }

    #[test]
    fn nodes_that_are_not_formatted_yet_belong_to_their_project() {
        assert_eq!(
            grouped(&[&["a1 dev X 1", "a2 dev - 2", "b1 test Y 1"]]),
            ["a1 a2", "b1"]
        );
        assert_eq!(grouped(&[&["a1 - X 1", "a2 - - 2"]]), ["a1 a2"]);
        assert_eq!(grouped(&[&["a1 dev - 1", "b1 test - 1"]]), ["a1", "b1"]);
    }

    #[test]
    fn one_of_several_clusters_is_chosen_by_its_id_its_project_or_its_number() {
        let surveyed = survey(&["a1 dev X 1", "b1 test X 1", "c1 - Y 1"]);
        let clusters = clusters(&[&surveyed]);
        let chosen = |answer: &str| {
            answered(&clusters, answer)
                .ok()
                .flatten()
                .map(|cluster| cluster.containers.concat())
        };
        assert_eq!(
            ["test", "Y", "3", "2"].map(chosen),
            ["b1", "c1", "c1", "b1"].map(|name| Some(name.to_owned()))
        );
        assert_eq!(["X", "4", "0", "", "other"].map(chosen), [const { None }; 5]);
        let error = choose(&clusters, None).unwrap_err();
        let text = &error.message;
        assert!(
            text.contains("dev (cluster id X): a1; test (cluster id X): b1; cluster id Y: c1"),
            "{text}"
        );
        assert!(error.hint.is_some_and(|hint| hint.contains("--cluster dev")), "{text}");
    }

    #[test]
    fn the_name_that_the_error_offers_chooses_one_cluster() {
        for nodes in [
            // A leftover container of an earlier cluster in the same project.
            &["old one A 1", "k1 one B 1", "k2 one B 2", "k3 one B 3"][..],
            // A node that is not formatted yet and has the node.id of another node.
            &["k1 one B 1", "k2 one B 2", "new one - 1"],
            &["a1 dev X 1", "b1 test X 1"],
            &["a1 - X 1", "b1 test X 1", "b2 test X 2"],
        ] {
            let surveyed = survey(nodes);
            let clusters = clusters(&[&surveyed]);
            let first = clusters.iter().find_map(Cluster::project);
            for named in [None, first.filter(|name| choose(&clusters, Some(name)).is_err())] {
                let hint = choose(&clusters, named).unwrap_err().hint.unwrap();
                let (_, name) = hint.split_once("--cluster ").unwrap();
                let chosen = choose(&clusters, Some(name)).unwrap().unwrap();
                let largest = clusters.iter().map(|cluster| cluster.containers.len()).max();
                assert_eq!(Some(chosen.containers.len()), largest, "{nodes:?}: {hint}");
            }
        }
    }

    #[test]
    fn the_nodes_of_other_clusters_are_left_out_with_the_reason() {
        let mut surveys = [(
            Site::Engine("unix:///e".to_owned()),
            survey(&["a1 dev X 1", "b1 test Y 1"]),
        )];
        let clusters = clusters(&[&surveys[0].1]);
        keep(&clusters[1], &mut surveys);
        let (_, survey) = &surveys[0];
        assert_eq!((survey.nodes.len(), survey.nodes[0].container.as_str()), (1, "b1"));
        assert_eq!(survey.ignored[0].why, "a node of another cluster (dev, X)");
    }
}
