//! The warning of the option `aeron.dir.warn.if.exists`.

use driver::Config;

/// Returns a warning if the driver's directory exists and `aeron.dir.warn.if.exists` is set. Call
/// this before the driver starts, because the driver creates the directory.
pub(crate) fn directory_warning(config: &Config) -> Option<String> {
    let directory = &config.directory;
    let must_warn = directory.warn_if_exists && directory.path.is_dir();
    must_warn.then(|| format!("warning: {} exists", directory.path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_needs_the_option_and_an_existing_directory() {
        let mut config = Config::at("/");
        assert_eq!(directory_warning(&config), None);
        config.set("aeron.dir.warn.if.exists", "true").unwrap();
        assert_eq!(directory_warning(&config).unwrap(), "warning: / exists");
        config.set("aeron.dir", "/no/such/directory").unwrap();
        assert_eq!(directory_warning(&config), None);
    }
}
