//! `/openapi.json`: the description of the routes, with the types of the version that is in force.

use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use typed::DESCRIBE_TYPES;

use super::Shared;
use super::access::Caller;
use super::problem::Problem;

/// Its bodies may be anything.
pub(super) const GENERAL: &str = include_str!("openapi.json");

impl Shared {
    /// Asks each time, because a switch of the version changes the types.
    pub(super) async fn description(&self, caller: &Caller) -> Result<String, Problem> {
        let deadline = Instant::now() + self.timeout;
        let link = self.link(deadline).await?;
        if !link.traits.is_typed {
            return Ok(GENERAL.into());
        }
        let (quota, query) = (self.quota_of(caller), link.wrap(&caller.name, &[], DESCRIBE_TYPES)?);
        let query = quota.query(async move { link.connection.query_async(&query).await });
        let answer = timeout_at(deadline, query).await.map_err(|_| self.unavailable())??;
        // An earlier member refuses the query.
        Ok(with_types(&answer).map_or_else(|| GENERAL.into(), |it| format!("{it:#}\n")))
    }
}

fn with_types(answer: &[u8]) -> Option<Value> {
    let types: Value = serde_json::from_slice(answer).ok()?;
    let mut all: Value = serde_json::from_str(GENERAL).ok()?;
    let content = |name: &str| json!({"application/json": {"schema": types[name]}});
    all["components"]["schemas"].as_object_mut()?.extend(types["schemas"].as_object()?.clone());
    all["components"].as_object_mut()?.remove("requestBodies");
    all["components"]["responses"]["Answer"]["content"] = content("answer");
    if types.get("query_answer").is_some_and(|it| *it != types["answer"]) {
        let own =
            json!({"description": "The service's answer.", "content": content("query_answer")});
        all["paths"]["/query"]["post"]["responses"]["200"] = own;
    }
    for (path, name) in [("/request", "command"), ("/query", "query")] {
        let body = json!({"required": true, "content": content(name)});
        all["paths"][path]["post"]["requestBody"] = body;
    }
    if let Some(event) = types.get("event").filter(|it| !it.is_null()) {
        let stream = &mut all["paths"]["/feed"]["get"]["responses"]["200"]["content"];
        stream["text/event-stream"]["schema"] = event.clone();
    }
    // No route has reports, but clients in other languages generate their types from this.
    if let Some(report) = types.get("report").filter(|it| !it.is_null()) {
        all["x-coracle-report"] = report.clone();
    }
    Some(all)
}
