//! Chooses endpoint, region and credentials from options, variables and the files of profiles.
//! Sends no request.

use std::collections::BTreeMap;
use std::io;

use super::ClientOptions;
use crate::Address;

/// Reads a file.
pub(super) type Read<'a> = &'a dyn Fn(&str) -> io::Result<String>;

pub(super) struct Settings {
    pub(super) endpoint: String,
    /// Otherwise the bucket is the first part of each path.
    pub(super) has_bucket_in_host: bool,
    pub(super) region: String,
    pub(super) credentials: Credentials,
    pub(super) ca_bundle: Option<String>,
}

/// Has no `Debug`, so that no message can show a secret.
#[derive(PartialEq, Eq)]
pub(super) enum Credentials {
    Keys {
        id: String,
        secret: String,
        token: Option<String>,
    },
    WebIdentity {
        token_file: String,
        role: String,
        session_name: Option<String>,
        endpoint: Option<String>,
    },
    MetadataService {
        relative_uri: Option<String>,
        full_uri: Option<String>,
        token_file: Option<String>,
    },
}

/// Variables, or the keys of a profile. An empty value counts as none.
struct Values<'a>(&'a BTreeMap<String, String>);

impl Values<'_> {
    fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).filter(|value| !value.is_empty()).cloned()
    }

    /// Two values that are valid only together.
    fn pair(&self, first: &str, second: &str) -> Result<Option<(String, String)>, String> {
        match (self.get(first), self.get(second)) {
            (Some(_), None) => Err(format!("{first} is set, but {second} is not")),
            (None, Some(_)) => Err(format!("{second} is set, but {first} is not")),
            (first, second) => Ok(first.zip(second)),
        }
    }

    fn keys(&self, [id, secret, token]: [&str; 3]) -> Result<Option<Credentials>, String> {
        let token = self.get(token);
        Ok(self.pair(id, secret)?.map(|(id, secret)| Credentials::Keys { id, secret, token }))
    }

    fn web_identity(
        &self,
        [token_file, role, session_name]: [&str; 3],
        variables: &Values<'_>,
    ) -> Result<Option<Credentials>, String> {
        let Some((token_file, role)) = self.pair(token_file, role)? else { return Ok(None) };
        let endpoint =
            variables.get("AWS_ENDPOINT_URL_STS").or_else(|| variables.get("AWS_ENDPOINT_URL"));
        if let Some(url) = endpoint.as_ref().filter(|url| !url.starts_with("https://")) {
            return Err(format!("{url}: a web identity needs https, so set AWS_ENDPOINT_URL_STS"));
        }
        let session_name = self.get(session_name);
        Ok(Some(Credentials::WebIdentity { token_file, role, session_name, endpoint }))
    }
}

impl Settings {
    pub(super) fn choose(
        address: &Address,
        options: &ClientOptions,
        read: Read<'_>,
    ) -> Result<Self, String> {
        let variables = Values(&options.variables);
        let profile = read_profile(&variables, read)?;
        let profile = Values(&profile);
        let first_of = |flag: &Option<String>, names: &[&str], key: &str| {
            let given = flag.clone().filter(|value| !value.is_empty());
            given
                .or_else(|| names.iter().find_map(|it| variables.get(it)))
                .or_else(|| profile.get(key))
        };
        let region = first_of(&options.region, &["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        let region = region.unwrap_or_else(|| "us-east-1".to_string());
        if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(format!("region {region:?}: expected a name such as eu-west-1"));
        }
        let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];
        let (endpoint, has_bucket_in_host) =
            match first_of(&options.endpoint, &names, "endpoint_url") {
                Some(url) => (check_endpoint(&url)?, false),
                None => aws_endpoint(&address.bucket, &region),
            };
        let credentials = credentials(&variables, &profile, options.asks_metadata_service)?;
        let ca_bundle = first_of(&None, &["AWS_CA_BUNDLE"], "ca_bundle");
        Ok(Self { endpoint, has_bucket_in_host, region, credentials, ca_bundle })
    }
}

fn check_endpoint(text: &str) -> Result<String, String> {
    let is_valid = |url: &reqwest::Url| {
        let has_extras = url.query().is_some() || url.fragment().is_some();
        ["http", "https"].contains(&url.scheme()) && !has_extras
    };
    match reqwest::Url::parse(text).ok().filter(is_valid) {
        Some(url) if !url.username().is_empty() || url.password().is_some() => {
            Err("the endpoint must not have a user or a password".to_string())
        }
        Some(url) => Ok(url.as_str().trim_end_matches('/').to_string()),
        None => Err(format!("endpoint {text}: expected a URL such as https://s3.example.com:9000")),
    }
}

/// The certificate of AWS does not cover a host name with a bucket that has dots.
fn aws_endpoint(bucket: &str, region: &str) -> (String, bool) {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    match bucket.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-') {
        true => (format!("https://{bucket}.s3.{region}.{domain}"), true),
        false => (format!("https://s3.{region}.{domain}"), false),
    }
}

fn credentials(
    variables: &Values<'_>,
    profile: &Values<'_>,
    may_ask: bool,
) -> Result<Credentials, String> {
    if let Some(keys) =
        variables.keys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"])?
    {
        return Ok(keys);
    }
    let names = ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN", "AWS_ROLE_SESSION_NAME"];
    if let Some(identity) = variables.web_identity(names, variables)? {
        return Ok(identity);
    }
    let unsupported = [
        "source_profile",
        "credential_source",
        "credential_process",
        "sso_session",
        "sso_start_url",
    ];
    if let Some(key) = unsupported.iter().find(|key| profile.get(key).is_some()) {
        return Err(format!(
            "the profile has {key}, which is not supported: set the variables that `aws configure \
             export-credentials --format env` prints"
        ));
    }
    let names = ["web_identity_token_file", "role_arn", "role_session_name"];
    let keys = profile.keys(["aws_access_key_id", "aws_secret_access_key", "aws_session_token"])?;
    if let Some(found) = profile.web_identity(names, variables)?.or(keys) {
        return Ok(found);
    }
    if !may_ask {
        return Err("no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
                    AWS_PROFILE, or AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN. The metadata \
                    service of a cloud is asked only with --s3-metadata-service"
            .to_string());
    }
    metadata_service(variables)
}

fn metadata_service(variables: &Values<'_>) -> Result<Credentials, String> {
    let relative_uri = variables.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let pod = variables
        .pair("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?;
    let disabled = variables.get("AWS_EC2_METADATA_DISABLED");
    if relative_uri.is_none()
        && pod.is_none()
        && disabled.is_some_and(|it| it.eq_ignore_ascii_case("true"))
    {
        return Err("no credentials for S3, and AWS_EC2_METADATA_DISABLED is true".to_string());
    }
    let (full_uri, token_file) = pod.unzip();
    Ok(Credentials::MetadataService { relative_uri, full_uri, token_file })
}

/// The keys of the selected profile. Those of the file with credentials override the others.
fn read_profile(
    variables: &Values<'_>,
    read: Read<'_>,
) -> Result<BTreeMap<String, String>, String> {
    let selected = variables.get("AWS_PROFILE");
    let name = selected.as_deref().unwrap_or("default");
    let mut profile: Option<BTreeMap<String, String>> = None;
    for (variable, file) in
        [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
    {
        let usual = || Some(format!("{}/.aws/{file}", variables.get("HOME")?));
        let Some(path) = variables.get(variable).or_else(usual) else { continue };
        match read(&path) {
            Ok(text) => section(&text, name)
                .into_iter()
                .for_each(|it| profile.get_or_insert_default().extend(it)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // A service may have a home that it cannot read.
            Err(_) if selected.is_none() && variables.get(variable).is_none() => {}
            Err(error) => return Err(format!("{path}: {error}")),
        }
    }
    match (profile, selected) {
        (None, Some(name)) => Err(format!("AWS_PROFILE={name}: no file has this profile")),
        (profile, _) => Ok(profile.unwrap_or_default()),
    }
}

/// The keys of `[NAME]` or `[profile NAME]`, without the indented keys of nested sections.
fn section(text: &str, name: &str) -> Option<BTreeMap<String, String>> {
    let (mut keys, mut is_inside, mut is_nested) = (None, false, false);
    for raw in text.trim_start_matches('\u{feff}').lines() {
        let line = raw.trim();
        if let Some((title, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_inside = title.trim().strip_prefix("profile ").unwrap_or(title).trim() == name;
            is_nested = false;
            keys = keys.or_else(|| is_inside.then(BTreeMap::new));
        } else if let (Some(keys), Some((key, value))) = (&mut keys, line.split_once('='))
            && is_inside
            && !line.starts_with(['#', ';'])
            && !(is_nested && raw.starts_with([' ', '\t']))
        {
            is_nested = value.trim().is_empty();
            keys.insert(key.trim().to_lowercase(), value.trim().to_string());
        }
    }
    keys
}
