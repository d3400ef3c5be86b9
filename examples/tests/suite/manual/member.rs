//! A cluster of one real member with a gateway, in the process of the test.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use coracle::properties::Sources;
use coracle::typed::{Client, Service, Typed};
use coracle::{Node, NodeConfiguration, NodeOptions};

use crate::run::free_ports;

/// The gateway knows these callers, each by the token `token-of-NAME-0123456789`.
const CALLERS: [&str; 3] = ["ann", "bob", "support"];

/// Dropping it ends the node and removes its files.
pub(super) struct Member {
    node: Option<Node>,
    directory: PathBuf,
    /// The base port for UDP, and the gateway's port for TCP.
    port: u16,
}

impl Member {
    pub(super) fn launch<S: Service>(first_port: u16) -> Self {
        let port = free_ports(first_port);
        let name = format!("coracle-manual-{}-{port}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let (tokens, file) = (directory.join("tokens"), directory.join("node.toml"));
        std::fs::write(&tokens, CALLERS.map(|it| format!("{it} {}\n", token(it))).concat())
            .unwrap();
        let options = format!(
            "directory = {:?}\naeron_directory = {:?}\nmember_id = 0\nhosts = ['127.0.0.1']\n\
             base_port = {port}\nterm_length = '1m'\ngateway = {port}\n\
             [properties]\n'coracle.gateway.token.file' = {tokens:?}",
            directory.join("node"),
            directory.join("aeron"),
        );
        std::fs::write(&file, options).unwrap();
        let (flags, sources) = (NodeOptions::default(), Sources::default());
        let member = NodeConfiguration::read(Some(&file), flags, &sources).unwrap();
        let node = member.launch(vec![Box::<Typed<S>>::default()]).unwrap();
        Self { node: Some(node), directory, port }
    }

    pub(super) fn client<S: Service>(&self) -> Client<S> {
        Client::connect(&format!("127.0.0.1:{}", self.port + 2)).unwrap()
    }

    /// Returns the body of the response. `headers` are whole lines. The status 503 says that
    /// nothing was executed, as while the member starts, so the request is then repeated.
    pub(super) fn post(&self, caller: &str, path: &str, headers: &str, body: &str) -> String {
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\
             Authorization: Bearer {}\r\nContent-Length: {}\r\n\r\n{body}",
            token(caller),
            body.len()
        );
        for _ in 0..100 {
            let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            if !response.starts_with("HTTP/1.1 503") {
                return response.split_once("\r\n\r\n").unwrap().1.trim_end().to_owned();
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        panic!("the gateway has answered 503 a hundred times");
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.node.take());
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn token(caller: &str) -> String {
    format!("token-of-{caller}-0123456789")
}
