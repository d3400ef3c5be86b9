//! The environment variables that a node ignores.

/// The substrings that `is_variable_ignored` looks for in a property name. The matching properties
/// determine where a member is, how it keeps its data, and which clients may use it. The substring
/// `coracle.` matches all of Coracle's own properties.
const IGNORED_VARIABLE_PATTERNS: [&str; 15] = [
    ".dir",
    ".channel",
    ".id",
    ".members",
    ".port.range",
    ".affinity",
    ".resolver.",
    ".clock",
    ".service.count",
    ".app.version",
    ".sync.level",
    ".checksum",
    ".authorisation.",
    ".termination.validator",
    "coracle.",
];

/// Whether a node ignores the environment variable for this property. This applies only to a node
/// whose keys give its directory, its member id and the member list. Such variables are ignored
/// because they are often set for other programs on the host. With `AERON_DIR`, for example, all
/// nodes on the host would try to use the same directory.
pub(crate) fn is_variable_ignored(property: &str) -> bool {
    let is_contained = |part: &&str| {
        // `.id` must not match `.idle`.
        if *part == ".id" { property.ends_with(part) } else { property.contains(part) }
    };
    // The variable for the service id is not ignored, because services that share their node's
    // configuration file each need their own id.
    let is_exempt =
        property == "aeron.cluster.service.id" || property.starts_with("coracle.monitor.");
    // A node that ignored these would run in clear text.
    let is_exempt =
        is_exempt || ["coracle.key.file", "coracle.encryption.mode"].contains(&property);
    !is_exempt && IGNORED_VARIABLE_PATTERNS.iter().any(is_contained)
}
