//! The rights that kbo needs in a namespace. The Role and the checks come from one table.

use kbo_core::config::Namespace;
use kbo_core::ports::node::{NodeError, NodeErrorKind};
use serde_json::{Value, json};

/// Who needs a right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Centre,
    Agent,
    /// An agent that stops its pod.
    Stop,
}

use Need::{Agent, Centre, Stop};

/// Group, resource, verbs, who needs them, and what for.
type Rule<'a> = (&'a str, &'a str, &'a [&'a str], &'a [Need], &'a str);

/// A WebSocket needs `get`, and in newer versions of Kubernetes also `create`.
const RULES: [Rule<'_>; 12] = [
    ("", "pods", &["list"], &[Centre], "find Kafka and the agents"),
    ("", "pods", &["get"], &[Centre, Agent], "see whether a node runs"),
    (
        "",
        "pods",
        &["patch", "delete"],
        &[Stop],
        "stop a node, and hold it down with a finalizer",
    ),
    (
        "",
        "pods/exec",
        &["get", "create"],
        &[Centre, Agent],
        "talk to the agents, read Kafka's settings, and freeze it",
    ),
    (
        "",
        "pods/portforward",
        &["get", "create"],
        &[Agent],
        "ask Kafka whether it is ready",
    ),
    ("", "pods/log", &["get"], &[Agent], "tell why Kafka does not start"),
    (
        "apps",
        "statefulsets",
        &["get"],
        &[Centre, Agent],
        "see whether a stopped pod comes back",
    ),
    // The Role of kbo 0.4 lacks this, and still serves: a doubt then stays.
    (
        "",
        "configmaps",
        &["get"],
        &[],
        "see whether a start script has changed",
    ),
    ("batch", "jobs", &["create"], &[Centre], "start the agents"),
    ("batch", "jobs", &["delete"], &[Centre, Agent], "remove them"),
    ("", "events", &["list"], &[Centre], "tell why an agent does not start"),
    (
        "",
        "persistentvolumeclaims",
        &["get"],
        &[Centre],
        "tell whether a claim admits a second pod",
    ),
];

/// One verb on one resource.
#[derive(Debug, Clone, Copy)]
pub struct Right {
    group: &'static str,
    resource: &'static str,
    verb: &'static str,
}

impl Right {
    pub fn all(need: Need) -> Vec<Self> {
        let rules = RULES.into_iter().filter(|(.., needs, _)| needs.contains(&need));
        Vec::from_iter(
            rules.flat_map(|(group, resource, verbs, ..)| verbs.iter().map(move |verb| Self { group, resource, verb })),
        )
    }

    /// The question whether the sender has it, which everybody may ask.
    pub(super) fn review(self, namespace: &str) -> Value {
        let (resource, part) = self.resource.split_once('/').unwrap_or((self.resource, ""));
        json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": { "resourceAttributes": {
                "namespace": namespace, "group": self.group, "resource": resource, "subresource": part, "verb": self.verb,
            } },
        })
    }

    pub fn refusal(who: &str, lacking: &[Self], namespace: &str) -> Option<NodeError> {
        let named = Vec::from_iter(lacking.iter().map(|right| format!("{} {}", right.verb, right.resource)));
        let text = format!("{who} lacks rights in the namespace {namespace}: {}", named.join(", "));
        (!named.is_empty()).then(|| NodeError::new(NodeErrorKind::Refused, text))
    }
}

/// The agents' service account, the Role and its binding, as YAML.
pub fn role(namespace: &Namespace, may_stop: bool) -> String {
    let (space, account) = (json!(namespace.name), json!(namespace.service_account));
    let rules = RULES.iter().filter(|(.., needs, _)| may_stop || !needs.contains(&Stop));
    let rules = String::from_iter(rules.map(|(group, resource, verbs, _, purpose)| {
        let verbs = verbs.join(", ");
        format!("  # To {purpose}.\n  - {{apiGroups: [\"{group}\"], resources: [{resource}], verbs: [{verbs}]}}\n")
    }));
    format!(
        "apiVersion: v1
kind: ServiceAccount
metadata: {{name: {account}, namespace: {space}}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{name: kbo, namespace: {space}}}
rules:
{rules}---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{name: kbo, namespace: {space}}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: Role, name: kbo}}
subjects:
  - {{kind: ServiceAccount, name: {account}, namespace: {space}}}
"
    )
}
