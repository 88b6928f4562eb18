//! Writes the cluster's own objects, and leaves their editable fields to operators.

use hyper::StatusCode;
use kube::objects::Metadata;
use kube::{Api, ApiError};

use super::Object;

impl Object {
    pub(crate) async fn apply(&self, api: &mut Api) -> Result<Metadata, ApiError> {
        match (api.apply(&self.path, &self.body, self.editable.is_none()).await, self.editable) {
            // The API server names the fields that others have changed.
            (Err(ApiError::Refused { status: StatusCode::CONFLICT, refusal, .. }), Some(field)) => {
                let is_edited = refusal.causes.iter().any(|cause| cause.field == field);
                api.apply(
                    &self.path,
                    &if is_edited { self.without_editable() } else { self.body.clone() },
                    true,
                )
                .await
            }
            (outcome, _) => outcome,
        }
    }

    /// Applies the object. Returns the reason if the API server refuses it.
    pub(crate) async fn offer(&self, api: &mut Api) -> Result<Option<String>, ApiError> {
        let outcome = self.apply(api).await;
        Ok(api.tolerate(outcome).await?.err().map(|error| error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use fixture::config;
    use machine_config::Part;
    use serde_json::{Value, json};

    use super::*;
    use crate::fake::with_api;
    use crate::objects;

    /// What the agent writes in the end if the API server names `conflict`.
    fn applied(conflict: &'static str) -> Value {
        let config = config(Part::ControlPlane);
        let objects = objects::all(&config, config.parts.control_plane.as_ref().unwrap(), &[]);
        let corefile = objects.iter().find(|object| object.editable == Some(".data.Corefile")).unwrap();
        let written = Arc::new(Mutex::new(Value::Null));
        let copy = Arc::clone(&written);
        let reply = move |_: &str, path: &str, body: Value| {
            if path.ends_with("force=false") {
                let message = format!(
                    "Apply failed with 1 conflict: conflict with \"kubectl-edit\" using v1: {conflict}"
                );
                return (
                    StatusCode::CONFLICT,
                    json!({ "message": message, "details": { "causes": [{ "field": conflict }] } }),
                );
            }
            *copy.lock().unwrap() = body;
            (StatusCode::OK, json!({}))
        };
        with_api(reply, async |mut api| corefile.apply(&mut api).await.unwrap());
        written.lock().unwrap().clone()
    }

    #[test]
    fn an_edited_corefile_stays_and_other_fields_are_corrected() {
        let written = applied(".data.Corefile");
        assert!(
            written["data"]["Corefile"].is_null() && written["data"]["fallback"].is_string(),
            "{written}"
        );
        assert!(applied(".data.fallback")["data"]["Corefile"].is_string());
    }
}
