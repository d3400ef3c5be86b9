//! A driver and clients on their own threads, as a program uses them.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use connection::directory::{DirectoryError, DriverDirectory};
use coracle::prelude::*;
use coracle::{ClientStartError, DriverStartError};
use runtime::{Halt, Nanos};

/// The driver's directory of one test, removed at the end.
struct TestDirectory(PathBuf);

impl TestDirectory {
    fn new(name: &str) -> Self {
        let directory = format!("coracle-facade-{}-{name}", std::process::id());
        Self(std::env::temp_dir().join(directory))
    }

    fn driver(&self, mode: &str) -> Result<Driver, DriverStartError> {
        let mut config = driver::Config::at(&self.0);
        config.terms.term_length = 64 << 10;
        config.terms.ipc_term_length = 64 << 10;
        config.agents.threading_mode = mode.to_string();
        Driver::launch(config)
    }

    fn client(&self) -> Result<Client, ClientStartError> {
        let directory = self.0.clone();
        let driver_timeout = Nanos::from_secs(2);
        Client::connect(client::Config { directory, driver_timeout, ..Default::default() })
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Waits for 200 us. Fails the test after 50,000 tries, which take at least 10 s.
fn pause(tries: &mut u32) {
    *tries += 1;
    assert!(*tries < 50_000, "timed out");
    os::thread::sleep(Nanos::from_micros(200));
}

#[test]
fn messages_pass_in_every_threading_mode() {
    for (index, mode) in ["SHARED", "SHARED_NETWORK", "DEDICATED"].into_iter().enumerate() {
        let test_directory = TestDirectory::new(mode);
        let driver = test_directory.driver(mode).unwrap();
        let client = test_directory.client().unwrap();
        let channel = format!("aeron:udp?endpoint=127.0.0.1:{}", 31_900 + index);
        let mut subscription = client.add_subscription(&channel, StreamId(1)).wait().unwrap();
        let publication = client.add_publication(&channel, StreamId(1)).wait().unwrap();
        let mut tries = 0;
        for number in 0..200_u64 {
            while publication.offer(&number.to_le_bytes()).is_err() {
                pause(&mut tries);
            }
        }
        let mut received = Vec::new();
        while received.len() < 200 {
            let on_fragment = |fragment: Fragment<'_>| received.push(fragment.payload().to_vec());
            if subscription.poll(64, on_fragment) == 0 {
                pause(&mut tries);
            }
        }
        let expected: Vec<_> = (0..200_u64).map(|number| number.to_le_bytes().to_vec()).collect();
        assert_eq!(received, expected, "{mode}");
        assert!(driver.is_running());
        drop((subscription, publication));
        assert_eq!(client.close(), Halt::Terminated);
        driver.close().unwrap();
    }
}

#[test]
fn a_refusal_reaches_the_caller_and_the_error_log() {
    let test_directory = TestDirectory::new("refusal");
    let driver = test_directory.driver("SHARED").unwrap();
    let client = test_directory.client().unwrap();
    let refused = client.add_publication("aeron:udp?nothing=1", StreamId(1)).wait();
    let refused = refused.err().unwrap();
    assert!(matches!(refused, AddError::Refused { .. }), "{refused}");
    let directory = DriverDirectory::open(driver.directory()).unwrap();
    assert_eq!(directory.errors().map(|error| error.count).collect::<Vec<_>>(), [1]);
    assert!(directory.heartbeat_age_ms(os::clock::now()).is_some());
    drop(client);
    drop(driver);
    assert_eq!(directory.heartbeat_age_ms(os::clock::now()), None);
}

#[test]
fn a_client_ends_with_a_reason_when_its_driver_ends() {
    let test_directory = TestDirectory::new("ends");
    let driver = test_directory.driver("SHARED").unwrap();
    let client = test_directory.client().unwrap();
    let publication = client.add_publication("aeron:ipc", StreamId(1)).wait().unwrap();
    driver.close().unwrap();
    let mut tries = 0;
    while !publication.is_closed() {
        pause(&mut tries);
    }
    assert!(matches!(client.close(), Halt::Failed(reason) if reason.contains("shut down")));
}

#[test]
fn a_second_driver_a_missing_one_and_an_unknown_mode_are_refused() {
    let test_directory = TestDirectory::new("refused");
    let no_driver = test_directory.client().err().unwrap();
    assert!(matches!(no_driver, ClientStartError::Connect(_)), "{no_driver}");
    let no_file = DriverDirectory::open(&test_directory.0).err().unwrap();
    assert!(matches!(no_file, DirectoryError::Io { .. }), "{no_file}");
    let unknown = test_directory.driver("ALL").err().unwrap();
    assert!(matches!(unknown, DriverStartError::ThreadingMode(_)), "{unknown}");
    let _driver = test_directory.driver("SHARED").unwrap();
    let second = test_directory.driver("SHARED").err().unwrap();
    assert!(second.to_string().contains("an active driver was found"), "{second}");
}

#[test]
fn the_files_of_a_driver_follow_the_umask_unless_an_option_makes_them_private() {
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    for option in ["", "false"] {
        let test_directory = TestDirectory::new(&format!("umask-{option}"));
        let mut config = driver::Config::small(&test_directory.0);
        config.set("coracle.dir.follows.umask", option).unwrap();
        let driver = Driver::launch(config).unwrap();
        let client = test_directory.client().unwrap();
        let publication = client.add_publication("aeron:ipc", StreamId(1)).wait().unwrap();
        let path = |name: &str| driver.directory().join(name);
        std::fs::create_dir(path("by-umask")).unwrap();
        let allowed = if option == "false" { 0o700 } else { mode(&path("by-umask")) };
        let log = format!("publications/{}.logbuffer", publication.registration_id().0);
        for name in ["cnc.dat", "loss-report.dat", &log] {
            assert_eq!(mode(&path(name)), allowed & 0o666, "{name}");
        }
        assert_eq!([mode(driver.directory()), mode(&path("images"))], [allowed; 2]);
        assert_eq!(mode(&path("coracle.lock")), 0o600);
    }
}
