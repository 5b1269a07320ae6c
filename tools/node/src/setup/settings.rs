//! The timeouts and heartbeat mode of a cluster, named after their configfs attributes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The settings of a cluster. `None` selects the kernel's default.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settings {
    /// Time without traffic after which a connection times out.
    pub idle_timeout_ms: Option<u32>,
    /// Time without a message after which a keepalive is sent to the peer.
    pub keepalive_delay_ms: Option<u32>,
    /// Delay between two connection attempts.
    pub reconnect_delay_ms: Option<u32>,
    /// Disk heartbeat only: the number of missed 2-second heartbeats after which a node is dead. Must be at
    /// least 3.
    pub dead_threshold: Option<u32>,
    /// Disk heartbeat only: whether regions serve the whole cluster (`mode=global`) instead of one volume
    /// each.
    pub global: Option<bool>,
}

const DEFAULT_KEEPALIVE_DELAY_MS: u32 = 2000;

impl Settings {
    /// Returns these settings, with each unset value taken from `others`.
    #[must_use]
    pub fn or(self, others: Self) -> Self {
        Self {
            idle_timeout_ms: self.idle_timeout_ms.or(others.idle_timeout_ms),
            keepalive_delay_ms: self.keepalive_delay_ms.or(others.keepalive_delay_ms),
            reconnect_delay_ms: self.reconnect_delay_ms.or(others.reconnect_delay_ms),
            dead_threshold: self.dead_threshold.or(others.dead_threshold),
            global: self.global.or(others.global),
        }
    }

    /// The attribute names and values of the network timeouts. They are ordered so that the idle timeout
    /// exceeds the keepalive delay after each write, as the kernel requires.
    pub(crate) fn network_timeouts(&self) -> impl Iterator<Item = (&'static str, u32)> {
        let idle = ("idle_timeout_ms", self.idle_timeout_ms);
        let keepalive = ("keepalive_delay_ms", self.keepalive_delay_ms);
        let both = if idle.1.is_some_and(|idle| idle > DEFAULT_KEEPALIVE_DELAY_MS) {
            [idle, keepalive]
        } else {
            [keepalive, idle]
        };
        let all = both.into_iter().chain([("reconnect_delay_ms", self.reconnect_delay_ms)]);
        all.filter_map(|(file, value)| Some((file, value?)))
    }
}

impl fmt::Display for Settings {
    /// Formats the settings in the syntax that `from_str` parses.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = self.network_timeouts().chain(self.dead_threshold.map(|beats| ("dead_threshold", beats)));
        let mode = self.global.map(|global| if global { "mode=global" } else { "mode=local" });
        let all = times.map(|(name, value)| format!("{name}={value}")).chain(mode.map(str::to_owned));
        f.write_str(&all.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Settings {
    type Err = String;

    /// Parses a list such as `idle_timeout_ms=5000,dead_threshold=7,mode=global`. The settings are optional,
    /// may be in any order, and may be surrounded by spaces.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut settings = Self::default();
        for one in text.split(',') {
            let (name, value) =
                one.split_once('=').ok_or_else(|| format!("expected NAME=VALUE, not {one:?}"))?;
            let value = value.trim();
            let field = match name.trim() {
                "idle_timeout_ms" => &mut settings.idle_timeout_ms,
                "keepalive_delay_ms" => &mut settings.keepalive_delay_ms,
                "reconnect_delay_ms" => &mut settings.reconnect_delay_ms,
                "dead_threshold" => &mut settings.dead_threshold,
                "mode" => {
                    settings.global = match value.to_ascii_lowercase().as_str() {
                        "local" => Some(false),
                        "global" => Some(true),
                        _ => return Err(format!("mode must be local or global, not {value}")),
                    };
                    continue;
                }
                _ => {
                    return Err(format!(
                        "unknown setting {name:?}; expected idle_timeout_ms, keepalive_delay_ms, \
                         reconnect_delay_ms, dead_threshold or mode"
                    ));
                }
            };

            *field =
                Some(value.parse().map_err(|_| format!("{name}: {value:?} is not a number below 2^32"))?);
        }
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_parsed_by_name() {
        let settings: Settings = "dead_threshold=7, idle_timeout_ms = 5000,\n mode=Global ".parse().unwrap();
        assert_eq!((settings.dead_threshold, settings.idle_timeout_ms), (Some(7), Some(5000)));
        assert_eq!((settings.global, settings.keepalive_delay_ms), (Some(true), None));
        assert_eq!(settings.to_string().parse().as_ref(), Ok(&settings));
        for (text, why) in [
            ("", "NAME=VALUE"),
            ("idle=5", "unknown setting \"idle\"; expected idle_timeout_ms"),
            ("dead_threshold=x", "not a number"),
            ("mode=glob", "local or global"),
        ] {
            let found = text.parse::<Settings>().unwrap_err();
            assert!(found.contains(why), "{text}: {found}");
        }
    }
}
