//! `coracle rollout`: the job of the Helm chart that replaces pods at which an update would stick
//! (docs/operating/kubernetes.md).
//!
//! Kubernetes updates a pod only once the one before is ready, which no member is without a quorum.
//! Some releases also never update a pod that is not ready. So this deletes the outdated pods that
//! have not been ready since the update began. It leaves a pod alone that fails later: the new
//! version may be broken, and that pod would then never come back.

mod api;

use std::path::PathBuf;

use runtime::Nanos;
use serde_json::{Value, json};

use crate::Failure;
use crate::terminal::output;
use api::Api;

/// How long pods must have been dispensable. Probes show a change within 6 s.
const SETTLE_TIME: Nanos = Nanos::from_secs(10);
/// After this time, a pod that the quorum needs is left to Kubernetes.
const TIMEOUT: Nanos = Nanos::from_secs(120);
const POLL_INTERVAL: Nanos = Nanos::from_secs(1);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Names of StatefulSets.
    #[arg(required = true)]
    sets: Vec<String>,
    /// Their namespace.
    #[arg(long)]
    namespace: String,
    /// Directory with the files `token` and `ca.crt` of a service account.
    #[arg(long, value_name = "DIRECTORY")]
    account: PathBuf,
}

#[derive(Clone, Debug)]
struct Pod {
    name: String,
    /// Tells the pod from an earlier or later one with the same name.
    uid: Value,
    is_ready: bool,
    is_outdated: bool,
}

/// The pods of one StatefulSet that may have to be deleted.
#[derive(Default)]
struct Watch {
    /// Those that were outdated and not ready at each look; `None` before the first.
    stuck: Option<Vec<Pod>>,
    dispensable_since: Option<Nanos>,
}

impl Watch {
    /// Returns the pods to delete once that is decided. The set wants `count` pods.
    fn on_pods(&mut self, pods: &[Pod], count: usize, now: Nanos) -> Option<Vec<Pod>> {
        let stuck = self.stuck.get_or_insert_with(|| pods.to_vec());
        let is_stuck = |pod: &&Pod| pod.is_outdated && !pod.is_ready;
        stuck.retain(|old| pods.iter().filter(is_stuck).any(|it| it.uid == old.uid));
        // While only a minority is ready, its quorum includes members that are not.
        let ready_count = pods.iter().filter(|it| it.is_ready).count();
        let is_dispensable = ready_count == 0 || ready_count > count / 2;
        self.dispensable_since = is_dispensable.then(|| self.dispensable_since.unwrap_or(now));
        let has_settled = self.dispensable_since.is_some_and(|since| now >= since + SETTLE_TIME);
        (stuck.is_empty() || has_settled).then(|| stuck.clone())
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let api = Api::new(&arguments.account, &arguments.namespace)?;
    for set in &arguments.sets {
        for Pod { name, uid, .. } in find_stuck(&api, set)? {
            let options = json!({"preconditions": {"uid": uid}});
            if api.request("DELETE", ("api", "pods", &name), Some(&options))?.is_some() {
                output::report(format_args!("replacing {name}, which is outdated and not ready"));
            }
        }
    }
    Ok(())
}

fn find_stuck(api: &Api, set: &str) -> Result<Vec<Pod>, Failure> {
    let (mut watch, deadline) = (Watch::default(), os::clock::now_mono() + TIMEOUT);
    while os::clock::now_mono() < deadline {
        if let Some((pods, count)) = read_pods(api, set)?
            && let Some(stuck) = watch.on_pods(&pods, count, os::clock::now_mono())
        {
            return Ok(stuck);
        }
        os::thread::sleep(POLL_INTERVAL);
    }
    output::report(format_args!("leaving the pods of {set} to Kubernetes"));
    Ok(Vec::new())
}

/// The pods that are not ending, and how many the set wants; `None` until the controller has seen
/// the update.
fn read_pods(api: &Api, name: &str) -> Result<Option<(Vec<Pod>, usize)>, Failure> {
    let Some(set) = api.request("GET", ("apis/apps", "statefulsets", name), None)? else {
        return Ok(None);
    };
    if set["status"]["observedGeneration"] != set["metadata"]["generation"] {
        return Ok(None);
    }
    let (count, mut pods) = (set["spec"]["replicas"].as_u64().unwrap_or(0) as usize, Vec::new());
    for name in (0..count).map(|index| format!("{name}-{index}")) {
        let pod = api.request("GET", ("api", "pods", &name), None)?;
        let Some(pod) = pod.filter(|it| it["metadata"]["deletionTimestamp"].is_null()) else {
            continue;
        };
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let revision = &pod["metadata"]["labels"]["controller-revision-hash"];
        pods.push(Pod {
            name,
            uid: pod["metadata"]["uid"].clone(),
            is_ready: conditions.any(|it| it["type"] == "Ready" && it["status"] == "True"),
            is_outdated: *revision != set["status"]["updateRevision"],
        });
    }
    Ok(Some((pods, count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each look lasts 6 s, and has a letter for each pod: `o` for an outdated one, `n` for a new
    /// one, in upper case if it is ready. Returns the numbers of the deleted pods, or `?`.
    fn deleted(looks: &str) -> String {
        let mut watch = Watch::default();
        let pod = |(index, letter): (usize, char)| Pod {
            name: index.to_string(),
            uid: json!([index, letter.to_ascii_lowercase()]),
            is_ready: letter.is_uppercase(),
            is_outdated: "oO".contains(letter),
        };
        let decided = (0..).zip(looks.split(' ')).find_map(|(number, look)| {
            let pods: Vec<_> = look.chars().enumerate().map(pod).collect();
            watch.on_pods(&pods, pods.len(), Nanos::from_secs(6 * number))
        });
        decided.map_or_else(|| "?".into(), |pods| pods.into_iter().map(|it| it.name).collect())
    }

    #[test]
    fn outdated_pods_are_replaced_if_there_is_no_quorum_or_one_without_them() {
        assert_eq!(deleted("ooo oon oon"), "01");
        assert_eq!(deleted("NNo NNo NNo"), "2");
        assert_eq!(deleted("o o o"), "0");
    }

    #[test]
    fn a_pod_that_the_quorum_needs_or_that_was_ready_meanwhile_stays() {
        assert_eq!(deleted("oOn oOn oOn oOn"), "?");
        assert_eq!(deleted("oon oOn oon oOn oon"), "?");
        assert_eq!(deleted("oon OOn oon oon oon"), "");
        assert_eq!(deleted("OOn oon oon oon"), "");
    }
}
