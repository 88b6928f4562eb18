//! The nodes that hold a PersistentVolume. Neither control planes nor commands remove such a member by themselves.

use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Volume {
    spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_affinity: Affinity,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Affinity {
    required: Selector,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Selector {
    node_selector_terms: Vec<Term>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Term {
    match_expressions: Vec<Requirement>,
    match_fields: Vec<Requirement>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Requirement {
    values: Vec<String>,
}

impl Volume {
    pub const LIST: &str = "/api/v1/persistentvolumes";

    /// The values of all labels that the volume asks for, because each storage driver has its own label for a node's name.
    pub fn places(&self) -> impl Iterator<Item = &str> {
        let terms = self.spec.node_affinity.required.node_selector_terms.iter();
        terms
            .flat_map(|term| term.match_expressions.iter().chain(&term.match_fields))
            .flat_map(|it| &it.values)
            .map(String::as_str)
    }
}
