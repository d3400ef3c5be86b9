//! The keys of a cluster as values of the Helm chart (docs/operating/kubernetes.md, "Keys").

use runtime::config::InvalidValue;
use runtime::identity::{Identity, Role};
use security::KeyFile;
use serde_json::Value;

/// The file in the directory of the keys.
pub(super) const FILE_NAME: &str = "helm.yaml";
/// With keys for this many members, a cluster of three can grow without new keys.
pub(super) const MEMBERS_DEFAULT: u8 = 5;

/// The key of each has the name of its role.
const OTHER_ROLES: [Role; 3] = [Role::Operator, Role::Gateway, Role::Backup];

/// The keys that a release with this many members can need.
pub(super) fn identities(members: u8) -> Result<Vec<Identity>, InvalidValue> {
    let others = OTHER_ROLES.into_iter().map(|role| Identity::new(role, role.word()));
    super::member_identities(members)?.into_iter().map(Ok).chain(others).collect()
}

/// Whether a pod of the chart can use this key. No other key may leave the directory.
pub(super) fn is_for_pod(identity: &Identity) -> bool {
    let (role, name) = (identity.role(), identity.name());
    let is_number = |id: &str| !id.is_empty() && id.bytes().all(|it| it.is_ascii_digit());
    match role {
        Role::Member => name.strip_prefix("member-").is_some_and(is_number),
        _ => OTHER_ROLES.contains(&role) && name == role.word(),
    }
}

pub(super) fn values(files: &[KeyFile]) -> String {
    let mut text = "# Secret. `coracle keys` rewrites this file whenever it changes a key.\n\
                    keys:\n  files:\n"
        .to_string();
    for file in files {
        // A string of JSON is also one of YAML.
        let (name, content) = (file.key().identity.name(), Value::from(&*file.to_text()));
        text += &format!("    {name}.key: {content}\n");
    }
    text
}
