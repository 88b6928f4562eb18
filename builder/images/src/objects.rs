//! Reads Kubernetes objects from YAML or JSON, as `kubectl apply` does.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow, bail};
use serde_json::{Map, Value};
use serde_saphyr::DuplicateKeyPolicy;

/// Fields that only the API server writes. `kubectl get -o yaml` prints them.
const OF_THE_SERVER: [&str; 6] =
    ["creationTimestamp", "generation", "managedFields", "resourceVersion", "selfLink", "uid"];

/// Returns the objects of all documents in their order. The error is a text for the operator, with the line.
pub fn parse(text: &str) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    for document in documents(text)? {
        add(document, &mut objects)?;
    }
    Ok(objects)
}

/// Returns the documents as they are.
pub fn documents(text: &str) -> Result<Vec<Value>> {
    // YAML 1.1, as in Kubernetes: `0644` is a number in octal notation, and `yes` is true.
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        with_snippet: false,
    };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| anyhow!("{error}"))
}

fn add(mut object: Value, objects: &mut Vec<Value>) -> Result<()> {
    if object.is_null() {
        return Ok(());
    }
    let text = |object: &Value, field| object.pointer(field).and_then(Value::as_str).map(str::to_owned);
    let kind = text(&object, "/kind").filter(|kind| !kind.is_empty());
    let (Some(kind), Some(_)) = (kind, text(&object, "/apiVersion")) else {
        bail!("object {} has no `apiVersion` or `kind`", objects.len() + 1);
    };
    if let (true, Some(Value::Array(items))) = (kind.ends_with("List"), object.get_mut("items")) {
        return std::mem::take(items).into_iter().try_for_each(|item| add(item, objects));
    }
    if text(&object, "/metadata/name").is_none_or(|name| name.is_empty()) {
        bail!("object {}, a {kind}, has no `metadata.name`", objects.len() + 1);
    }
    if let Some(object) = object.as_object_mut() {
        object.remove("status");
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        remove_fields_of_the_server(metadata);
    }
    remove_repeated_variables(&mut object)
        .map_err(|why| anyhow!("object {}, a {kind}, {why}", objects.len() + 1))?;
    objects.push(object);
    Ok(())
}

fn remove_fields_of_the_server(metadata: &mut Map<String, Value>) {
    metadata.retain(|field, _| !OF_THE_SERVER.contains(&field.as_str()));
}

/// Keeps the last of a container's variables with one name, which is the one that counts. Server-side apply refuses two.
fn remove_repeated_variables(value: &mut Value) -> Result<()> {
    let Value::Object(fields) = value else { return Ok(()) };
    for (key, field) in fields {
        match (key.as_str(), field) {
            ("containers" | "initContainers", Value::Array(containers)) => {
                let mut lists =
                    containers.iter_mut().filter_map(|container| container.get_mut("env")?.as_array_mut());
                lists.try_for_each(keep_last)?;
            }
            (_, field) => remove_repeated_variables(field)?,
        }
    }
    Ok(())
}

fn keep_last(variables: &mut Vec<Value>) -> Result<()> {
    let (mut later, mut referred) = (BTreeSet::new(), BTreeSet::new());
    let mut kept = Vec::new();
    for variable in std::mem::take(variables).into_iter().rev() {
        if let Some(name) = variable["name"].as_str() {
            if referred.remove(name) && later.contains(name) {
                bail!("sets {name} twice in `env`, and uses the first value: rename the first one");
            }
            if !later.insert(name.to_owned()) {
                continue;
            }
        }
        let references = variable["value"].as_str().unwrap_or_default().split("$(").skip(1);
        referred.extend(references.filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())));
        kept.push(variable);
    }
    variables.extend(kept.into_iter().rev());
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn documents_are_read_as_kubectl_reads_them() {
        let text = "\
# A comment.
---
apiVersion: v1
kind: ConfigMap
metadata: {name: a, uid: 1f, creationTimestamp: null, labels: {x: 'yes'}}
data:
  text: |
    two
    lines
---
---
kind: List
apiVersion: v1
items:
- {apiVersion: v1, kind: Secret, metadata: {name: b}, defaultMode: 0644, immutable: on, status: {}}
";
        let objects = parse(text).unwrap();
        assert_eq!(
            objects[0],
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a", "labels": { "x": "yes" } },
                "data": { "text": "two\nlines\n" } })
        );
        assert_eq!(
            objects[1],
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "b" }, "defaultMode": 420,
                "immutable": true })
        );
        assert_eq!(objects.len(), 2);
        assert_eq!(
            parse(r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}}"#).unwrap().len(),
            1
        );
        assert_eq!(parse("").unwrap(), [] as [Value; 0]);
    }

    #[test]
    fn the_last_of_two_keys_or_variables_counts() {
        let pod = |env: &str| {
            let spec = format!("spec: {{template: {{containers: [{{env: {env}}}]}}}}");
            parse(&format!("apiVersion: v1\nkind: Job\nmetadata: {{name: a, name: b}}\n{spec}"))
        };
        let objects = pod("[{name: A, value: x}, {name: A, value: z}, {name: B, value: $(A)}]").unwrap();
        assert_eq!(objects[0]["metadata"]["name"], "b");
        let env = json!([{ "name": "A", "value": "z" }, { "name": "B", "value": "$(A)" }]);
        assert_eq!(objects[0]["spec"]["template"]["containers"][0]["env"], env);
        let error =
            pod("[{name: PATH, value: a}, {name: PATH, value: '$(PATH):b'}]").unwrap_err().to_string();
        assert!(error.starts_with("object 1, a Job, sets PATH twice"), "{error}");
    }

    #[test]
    fn errors_name_the_place() {
        let huge = parse("a: 1\nhash: 1e400\n").unwrap_err().to_string();
        assert!(huge.contains("1e400") && huge.contains("line 2"), "{huge}");
        let error = |text: &str| parse(text).unwrap_err().to_string();
        assert!(error("a: 1\n b: 2\n").contains("line 2"), "{}", error("a: 1\n b: 2\n"));
        assert_eq!(error("a: 1"), "object 1 has no `apiVersion` or `kind`");
        let nameless = "apiVersion: v1\nkind: Pod\nmetadata: {generateName: a-}\n";
        assert_eq!(error(nameless), "object 1, a Pod, has no `metadata.name`");
    }

    #[test]
    fn a_small_text_cannot_become_a_huge_object() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for n in 1..12 {
            let last = format!("*a{}", n - 1);
            text += &format!("a{n}: &a{n} [{}]\n", vec![last; 10].join(", "));
        }
        parse(&text).unwrap_err();
        parse(&"[".repeat(100_000)).unwrap_err();
    }
}
