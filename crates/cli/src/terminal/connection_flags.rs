//! The arguments of the commands that are clients of a cluster.

use std::path::PathBuf;

use coracle::ConnectOptions;

use crate::Failure;

#[derive(clap::Args)]
pub(crate) struct ConnectionFlags {
    /// The members, as in host1,host2,host3, or their ingress endpoints.
    pub(crate) members: String,
    /// This client's file of `coracle keys issue`.
    #[arg(long, value_name = "FILE", env = "CORACLE_KEY_FILE")]
    key_file: Option<PathBuf>,
    /// File with the cluster's secret.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The cluster's base_port, if the members are given as hosts.
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// Another option of the connection, such as timeout=5s. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    option: Vec<String>,
}

impl ConnectionFlags {
    pub(crate) fn options(&self, name: &str) -> Result<ConnectOptions, Failure> {
        let options =
            self.key_file.iter().fold(ConnectOptions::new().name(name), ConnectOptions::key_file);
        let options = self.secret_file.iter().fold(options, ConnectOptions::secret_file);
        let options = self.base_port.into_iter().fold(options, ConnectOptions::base_port);
        self.option.iter().try_fold(options, |options, text| {
            let (name, value) = text.split_once('=').ok_or("--option: expected NAME=VALUE")?;
            Ok(options.set(name, value)?)
        })
    }
}
