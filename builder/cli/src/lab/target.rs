//! Tells the user when a command acts on a lab instead of real machines.

use std::sync::OnceLock;

use fleet::node::Site;
use lab_cluster::place::Place;
use serde_json::Value;

/// The lab that this command acts on.
static TARGET: OnceLock<String> = OnceLock::new();

pub fn announce(place: &Place) {
    if let Site::Lab { name, .. } = &place.site
        && TARGET.set(name.clone()).is_ok()
    {
        eprintln!("target: lab {name}");
    }
}

/// Adds the field `lab` to a result, or to each result of a list, if the command acts on a lab.
pub fn marked(mut result: Value) -> Value {
    match (&mut result, TARGET.get()) {
        (Value::Object(fields), Some(lab)) => drop(fields.insert("lab".to_owned(), lab.as_str().into())),
        (Value::Array(list), Some(_)) => list.iter_mut().for_each(|entry| *entry = marked(entry.take())),
        _ => {}
    }
    result
}
