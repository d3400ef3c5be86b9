//! Chooses endpoint, region and credentials from options, variables and the files of profiles.
//! Sends no request.

use std::collections::BTreeMap;
use std::io;

use super::ClientOptions;
use crate::Address;

/// Reads a file.
pub(super) type Read<'a> = &'a dyn Fn(&str) -> io::Result<String>;

/// Stores that refuse requests with the bucket in the path: Alibaba OSS and Tencent COS.
const HOST_STYLE_DOMAINS: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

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
        endpoint: String,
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
        sts: &str,
    ) -> Result<Option<Credentials>, String> {
        let Some((token_file, role)) = self.pair(token_file, role)? else { return Ok(None) };
        if !sts.starts_with("https://") {
            return Err(format!("{sts}: a web identity needs https, so set AWS_ENDPOINT_URL_STS"));
        }
        let (session_name, endpoint) = (self.get(session_name), sts.to_string());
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
        let given = first_of(&options.endpoint, &names, "s3.endpoint_url");
        let given = given.or_else(|| profile.get("endpoint_url"));
        let style = match profile.get("s3.addressing_style").as_deref() {
            None | Some("auto") => None,
            Some(style @ ("virtual" | "path")) => Some(style == "virtual"),
            Some(other) => {
                return Err(format!("addressing_style = {other}: expected auto, virtual or path"));
            }
        };
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        // The certificate of AWS does not cover a host name with a bucket that has dots.
        let is_label = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
        let for_aws = given.is_none().then(|| address.bucket.bytes().all(is_label));
        let style = style.filter(|_| for_aws != Some(false));
        let (endpoint, has_bucket_in_host) = bucket_endpoint(
            &given.unwrap_or_else(|| format!("https://s3.{region}.{domain}")),
            &address.bucket,
            options.has_bucket_in_host.or(style).or(for_aws),
        )?;
        let sts =
            first_of(&None, &["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"], "sts.endpoint_url");
        let sts = sts.unwrap_or_else(|| format!("https://sts.{region}.{domain}"));
        let credentials = credentials(&variables, &profile, &sts, options.asks_metadata_service)?;
        let ca_bundle = first_of(&None, &["AWS_CA_BUNDLE"], "ca_bundle");
        Ok(Self { endpoint, has_bucket_in_host, region, credentials, ca_bundle })
    }
}

/// Returns the URL for the requests, and whether its host has the bucket. Without a value in
/// `has_bucket_in_host`, the domain decides.
fn bucket_endpoint(
    text: &str,
    bucket: &str,
    has_bucket_in_host: Option<bool>,
) -> Result<(String, bool), String> {
    let is_valid = |url: &reqwest::Url| {
        let has_extras = url.query().is_some() || url.fragment().is_some();
        ["http", "https"].contains(&url.scheme()) && !has_extras
    };
    let expected =
        || format!("endpoint {text}: expected a URL such as https://s3.example.com:9000");
    let mut url = reqwest::Url::parse(text).ok().filter(is_valid).ok_or_else(expected)?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("the endpoint must not have a user or a password".to_string());
    }
    let domain = url.domain().unwrap_or_default().to_string();
    let needs_host = || HOST_STYLE_DOMAINS.iter().any(|it| domain.ends_with(it));
    let has_bucket_in_host = has_bucket_in_host.unwrap_or_else(needs_host);
    if has_bucket_in_host
        && (domain.is_empty() || url.set_host(Some(&format!("{bucket}.{domain}"))).is_err())
    {
        return Err(format!(
            "endpoint {text}: the bucket {bucket} cannot be a part of this host name: give \
             --s3-addressing path"
        ));
    }
    Ok((url.as_str().trim_end_matches('/').to_string(), has_bucket_in_host))
}

fn credentials(
    variables: &Values<'_>,
    profile: &Values<'_>,
    sts: &str,
    may_ask: bool,
) -> Result<Credentials, String> {
    if let Some(keys) =
        variables.keys(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"])?
    {
        return Ok(keys);
    }
    let names = ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN", "AWS_ROLE_SESSION_NAME"];
    if let Some(identity) = variables.web_identity(names, sts)? {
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
    if let Some(found) = profile.web_identity(names, sts)?.or(keys) {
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

/// The keys of the selected profile, with those of the section that its key `services` names.
/// Those of the file with credentials override the others.
fn read_profile(
    variables: &Values<'_>,
    read: Read<'_>,
) -> Result<BTreeMap<String, String>, String> {
    let selected = variables.get("AWS_PROFILE");
    let name = selected.as_deref().unwrap_or("default");
    let mut texts = Vec::new();
    for (variable, file) in
        [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
    {
        let usual = || Some(format!("{}/.aws/{file}", variables.get("HOME")?));
        let Some(path) = variables.get(variable).or_else(usual) else { continue };
        match read(&path) {
            Ok(text) => texts.push(text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // A service may have a home that it cannot read.
            Err(_) if selected.is_none() && variables.get(variable).is_none() => {}
            Err(error) => return Err(format!("{path}: {error}")),
        }
    }
    let text = texts.join("\n[]\n");
    let mut profile = match section(&text, &[name, &format!("profile {name}")]) {
        None if selected.is_some() => {
            return Err(format!("AWS_PROFILE={name}: no file has this profile"));
        }
        found => found.unwrap_or_default(),
    };
    if let Some(name) = Values(&profile).get("services") {
        let missing = || format!("the profile has services = {name}, but no file has that section");
        profile.extend(section(&text, &[&format!("services {name}")]).ok_or_else(missing)?);
    }
    Ok(profile)
}

/// The keys of the sections with one of these titles. An indented key below `s3 =` is `s3.KEY`.
fn section(text: &str, titles: &[&str]) -> Option<BTreeMap<String, String>> {
    let (mut keys, mut is_inside, mut parent) = (None, false, None);
    for raw in text.lines().map(|line| line.trim_start_matches('\u{feff}')) {
        let line = raw.trim();
        if let Some((title, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            is_inside = titles.iter().any(|it| it.split_whitespace().eq(title.split_whitespace()));
            parent = None;
            keys = keys.or_else(|| is_inside.then(BTreeMap::new));
        } else if let (Some(keys), Some((key, value))) = (&mut keys, line.split_once('='))
            && is_inside
            && !line.starts_with(['#', ';'])
        {
            let (mut key, value) = (key.trim().to_lowercase(), value.trim());
            match &parent {
                Some(parent) if raw.starts_with([' ', '\t']) => key = format!("{parent}.{key}"),
                _ => parent = value.is_empty().then(|| key.clone()),
            }
            keys.insert(key, value.to_string());
        }
    }
    keys
}
