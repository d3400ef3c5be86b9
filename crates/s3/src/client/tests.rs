//! No test here may set `asks_metadata_service`. Each client has keys and a loopback endpoint.

#![allow(clippy::disallowed_methods)] // The server needs a thread, and slow answers need pauses.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use super::*;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
const FILES: [(&str, &str); 2] = [
    (
        "/user/.aws/config",
        "[default]\nregion = eu-west-1\ns3 =\n  region = nested\n[profile sso]\nsso_session = x\n\
         [profile pod]\r\nrole_arn = role\r\nweb_identity_token_file = /token\r\n\
         [profile own]\nservices = own\nendpoint_url = http://all\n\
         s3 =\n  addressing_style = virtual\n\
         [services own]\nsts =\n  endpoint_url = https://sts\ns3 =\n  endpoint_url = http://s3:1\n\
         [profile lost]\nservices = lost\n",
    ),
    (
        "/user/.aws/credentials",
        "# note\n[default]\naws_access_key_id=file\naws_secret_access_key=s\n",
    ),
];

fn options(variables: &[(&str, &str)]) -> ClientOptions {
    let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    ClientOptions { variables: variables.collect(), ..ClientOptions::default() }
}

fn choose(address: &str, options: &ClientOptions) -> Result<Settings, String> {
    let read = |path: &str| {
        let found = FILES.iter().find(|(name, _)| *name == path);
        found.map(|(_, text)| text.to_string()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    Settings::choose(&address.parse().unwrap(), options, &read)
}

/// The id of the key, the role, or the error.
fn source(variables: &[(&str, &str)]) -> String {
    match choose("s3://b", &options(variables)).map(|it| it.credentials) {
        Ok(Credentials::Keys { id: text, .. } | Credentials::WebIdentity { role: text, .. })
        | Err(text) => text,
        Ok(Credentials::MetadataService { .. }) => panic!("the metadata service was chosen"),
    }
}

#[test]
fn without_credentials_no_metadata_service_is_chosen() {
    let container = [
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/v2"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/token"),
    ];
    for variables in [&[][..], &container, &[("AWS_ACCESS_KEY_ID", ""), ("HOME", "/empty")]] {
        assert!(source(variables).starts_with("no credentials for S3"));
    }
}

#[test]
fn keys_come_before_a_web_identity_and_that_before_a_profile() {
    let all = [
        KEYS[0],
        KEYS[1],
        ("AWS_ROLE_ARN", "web"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "/t"),
        ("HOME", "/user"),
    ];
    assert_eq!([source(&all), source(&all[2..]), source(&all[4..])], ["id", "web", "file"]);
    assert_eq!(source(&[all[4], ("AWS_PROFILE", "pod")]), "role");
    assert_eq!(source(&[("AWS_SHARED_CREDENTIALS_FILE", FILES[1].0)]), "file");
}

#[test]
fn incomplete_or_unsupported_credentials_are_named_and_not_passed_over() {
    let home = ("HOME", "/user");
    assert_eq!(
        source(&[home, KEYS[0]]),
        "AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is not"
    );
    assert!(source(&[home, ("AWS_PROFILE", "sso")]).starts_with("the profile has sso_session"));
    assert_eq!(source(&[home, ("AWS_PROFILE", "x")]), "AWS_PROFILE=x: no file has this profile");
}

#[test]
fn flags_override_the_variables_for_endpoint_and_region() {
    let mut options = options(&[
        KEYS[0],
        KEYS[1],
        ("AWS_ENDPOINT_URL_S3", "http://s3:1"),
        ("AWS_ENDPOINT_URL", "http://all:1"),
        ("AWS_REGION", "variable"),
    ]);
    let chosen = |options: &_| choose("s3://b", options).map(|it| [it.endpoint, it.region]);
    assert_eq!(chosen(&options).unwrap(), ["http://s3:1", "variable"]);
    (options.endpoint, options.region) = (Some("https://flag:9/".into()), Some("flag".into()));
    assert_eq!(chosen(&options).unwrap(), ["https://flag:9", "flag"]);
    for wrong in ["flag:9000", "ftp://flag", "http://user:password@flag"] {
        options.endpoint = Some(wrong.into());
        assert!(!chosen(&options).unwrap_err().contains(":password"));
    }
}

#[test]
fn the_address_at_aws_has_the_bucket_in_its_host_unless_it_has_dots() {
    let chosen = |address| {
        let settings = choose(address, &options(&[("HOME", "/user")])).unwrap();
        (settings.endpoint, settings.has_bucket_in_host)
    };
    assert_eq!(chosen("s3://b/p"), ("https://b.s3.eu-west-1.amazonaws.com".into(), true));
    assert_eq!(chosen("s3://b.c"), ("https://s3.eu-west-1.amazonaws.com".into(), false));
}

#[test]
fn the_flag_the_profile_or_the_domain_puts_the_bucket_into_the_host() {
    let chosen = |endpoint: &str, has_bucket_in_host, profile| {
        let given = options(&[KEYS[0], KEYS[1], ("HOME", "/user"), ("AWS_PROFILE", profile)]);
        let given = ClientOptions { endpoint: Some(endpoint.into()), has_bucket_in_host, ..given };
        choose("s3://b", &given).map_or_else(|error| error, |it| it.endpoint)
    };
    let oss = "https://oss-eu-west-1.aliyuncs.com";
    assert_eq!(chosen(oss, None, ""), "https://b.oss-eu-west-1.aliyuncs.com");
    assert_eq!(chosen(oss, Some(false), "own"), oss);
    assert_eq!(chosen("http://store:9", Some(true), ""), "http://b.store:9");
    assert!(chosen("http://127.0.0.1", Some(true), "").ends_with("give --s3-addressing path"));
    assert_eq!(chosen("", None, "own"), "http://b.s3:1");
    assert!(chosen("", None, "lost").starts_with("the profile has services = lost"));
}

#[test]
fn a_web_identity_asks_the_token_service_of_its_profile_or_region() {
    let sts = |variable| {
        let identity = [("AWS_ROLE_ARN", "r"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "/t")];
        let given = options(&[identity[0], identity[1], ("HOME", "/user"), variable]);
        match choose("s3://b", &given).unwrap().credentials {
            Credentials::WebIdentity { endpoint, .. } => endpoint,
            _ => panic!("other credentials were chosen"),
        }
    };
    assert_eq!(sts(("AWS_REGION", "cn-north-1")), "https://sts.cn-north-1.amazonaws.com.cn");
    assert_eq!(sts(("AWS_REGION", "")), "https://sts.eu-west-1.amazonaws.com");
    assert_eq!(sts(("AWS_PROFILE", "own")), "https://sts");
}

#[test]
fn errors_show_no_token() {
    let sts = "Error performing POST https://sts/?Action=A&WebIdentityToken=secret in 1s";
    assert_eq!(without_secrets(sts), "Error performing POST https://sts/ in 1s");
    let s3 = "403: <?xml?>\n<Error><Code>Wrong</Code><Message>No.</Message><Token>secret</Token>";
    assert_eq!(without_secrets(s3), "403: Wrong: No.");
}

/// The head and the body of each request.
type Requests = Arc<Mutex<Vec<(String, Vec<u8>)>>>;

/// Starts a server that calls `answer` with the number of each request, and returns its client.
fn serve(answer: impl Fn(usize, &mut TcpStream) + Copy + Send + 'static) -> (Client, Requests) {
    let (listener, requests) = (TcpListener::bind("127.0.0.1:0").unwrap(), Requests::default());
    let (endpoint, log) =
        (format!("http://{}", listener.local_addr().unwrap()), Arc::clone(&requests));
    thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let (mut reader, mut head) = (BufReader::new(stream.unwrap()), String::new());
            while reader.read_line(&mut head).unwrap() > 2 {}
            let length =
                head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body).unwrap();
            log.lock().unwrap().push((head, body));
            thread::spawn(move || answer(number, reader.get_mut()));
        }
    });
    let options = ClientOptions {
        endpoint: Some(endpoint),
        patience: Duration::from_secs(20),
        silence_timeout: Duration::from_secs(2),
        ..options(&[KEYS[0], KEYS[1], ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1")])
    };
    (Client::new(&"s3://bucket/prefix".parse().unwrap(), &options).unwrap(), requests)
}

fn begin(stream: &mut TcpStream, status: u32, length: usize) {
    let fields = "connection: close\r\netag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
    write!(stream, "HTTP/1.1 {status} X\r\n{fields}\r\ncontent-length: {length}\r\n\r\n").unwrap();
}

#[test]
fn a_write_that_was_stored_but_answered_with_500_is_repeated_without_a_condition() {
    let (client, requests) =
        serve(|number, stream| begin(stream, if (1..6).contains(&number) { 500 } else { 200 }, 0));
    (0..2).for_each(|_| client.put("a/b", b"content".to_vec()).unwrap());
    let requests = requests.lock().unwrap();
    assert_eq!(requests.len(), 7);
    for (head, body) in requests.iter() {
        assert!(head.starts_with("PUT /bucket/prefix/a/b ") && !head.contains("\nif-"), "{head}");
        assert!(body == b"content" && head.contains(&crate::store::checksum(body)));
        assert!(head.contains("\nx-amz-checksum-sha256: "), "Object Lock needs a checksum");
    }
}

#[test]
fn a_slow_download_has_no_time_limit_and_a_stalled_one_is_repeated() {
    let (client, _) = serve(|number, stream| {
        if number == 1 {
            return thread::sleep(Duration::from_secs(30));
        }
        begin(stream, 200, 12);
        for _ in 0..12 {
            stream.write_all(b"x").unwrap();
            thread::sleep(Duration::from_millis(250));
        }
    });
    (0..2).for_each(|_| assert_eq!(client.get("a").unwrap().unwrap(), b"xxxxxxxxxxxx"));
}

#[test]
fn a_refusal_and_a_server_that_has_never_worked_are_reported_at_once() {
    let (client, requests) = serve(|number, stream| begin(stream, [404, 403, 200][number], 0));
    assert_eq!(client.get("a").unwrap(), None);
    assert!(client.get("a").unwrap_err().to_string().contains("403"));
    assert_eq!(requests.lock().unwrap().len(), 2);
    let (client, requests) = serve(|_, stream| begin(stream, 500, 0));
    assert!(matches!(client.get("a"), Err(Error::Store(_))));
    assert_eq!(requests.lock().unwrap().len(), 3);
}

#[test]
fn archived_and_locked_objects_are_told_from_failures() {
    let (client, _) = serve(|number, stream| {
        let (status, code) = [
            (403, ARCHIVED),
            (403, ARCHIVED),
            (200, ""),
            (403, "Other"),
            (403, ""),
            (409, LOCKED[0]),
        ][number];
        let text = format!("<Error><Code>{code}</Code></Error>");
        begin(stream, status, text.len());
        stream.write_all(text.as_bytes()).unwrap();
    });
    assert!(matches!(client.get("a"), Err(Error::Damaged(text)) if text.contains("is archived")));
    assert_eq!([(); 3].map(|()| client.is_archived("a").ok()), [Some(true), Some(false), None]);
    assert_eq!([(); 2].map(|()| client.delete("a").unwrap()), [false; 2]);
}

#[test]
fn a_listing_follows_its_pages() {
    let (client, requests) = serve(|number, stream| {
        let next = ["<NextContinuationToken>next</NextContinuationToken>", ""][number];
        let time = "<LastModified>1970-01-01T00:00:01Z</LastModified>";
        let item = format!("<Contents><Key>prefix/a/{number}</Key><Size>5</Size>{time}</Contents>");
        let text = format!("<ListBucketResult>{item}{next}</ListBucketResult>");
        begin(stream, 200, text.len());
        stream.write_all(text.as_bytes()).unwrap();
    });
    assert_eq!(client.list("a").unwrap(), ["0", "1"].map(|it| Entry::new(it.into(), 5, 1_000)));
    assert!(requests.lock().unwrap()[1].0.contains("continuation-token=next"));
}
