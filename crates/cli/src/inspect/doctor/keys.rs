//! Checks the key of a node, and whether it protects the wire.

use driver::config::Encryption;
use node::Config;

use super::Verdict;
use crate::control::keys::WARNING_S;

/// Also chooses the mode, as a start would. A standby may have the key of a backup.
pub(super) fn check(config: &mut Config, is_member: bool) -> Verdict {
    let now = os::clock::now();
    let key = os::ports(None).map_err(|it| it.to_string()).and_then(|ports| {
        config.choose_encryption(None, &ports).map_err(|it| it.to_string())?;
        node::config::check_key(config, is_member, &ports, now).map_err(|it| it.to_string())
    });
    let holder = match key {
        Err(error) => return Verdict::Failure(error),
        Ok(None) => "the secret, without roles".to_string(),
        Ok(Some(key)) => {
            let text = format!(
                "the key of {}, which expires at {}",
                key.identity.name(),
                key.expiry_text()
            );
            if key.expiry_s - now.epoch_millis() / 1000 < WARNING_S {
                return Verdict::Warning(format!("{text}: run `coracle keys renew` in time"));
            }
            text
        }
    };
    match config.driver.encryption.mode() {
        Encryption::Off if config.cluster.is_loopback_only => {
            Verdict::Ok("off, on loopback".into())
        }
        Encryption::Off => Verdict::Ok("off, as the option encryption says".into()),
        Encryption::Require => Verdict::Ok(format!("required, with {holder}")),
        _ => Verdict::Warning(format!(
            "with {holder}, but clear text is accepted too: set encryption = \"require\" once all \
             peers encrypt"
        )),
    }
}
