//! Shrinks a failing configuration to a smaller one that violates the same invariant.

use std::panic::{set_hook, take_hook};

use super::event_loop;
use super::run_config::SimConfig;
use uo2cb_test_support::shrink;

/// Removes faults, then nodes and regions, as long as the same check fails. A check is identified by the text
/// before the first colon in its message.
pub fn shrink(mut config: SimConfig, failure: &str) -> SimConfig {
    let rule = failure.split(':').next();
    let fails =
        |config: &SimConfig| event_loop::run(config).is_err_and(|other| other.split(':').next() == rule);

    // Silence the panic hook. Every failing attempt panics, but the failure has already been reported.
    let hook = take_hook();
    set_hook(Box::new(|_| {}));

    loop {
        let before = config.clone();
        config.faults = shrink::shrink(config.faults.clone(), |faults| {
            fails(&SimConfig { faults: faults.into(), ..config.clone() })
        });
        for smaller in [
            SimConfig { nodes: config.nodes.saturating_sub(1).max(2), ..config.clone() },
            SimConfig { regions: config.regions.saturating_sub(1).max(1), ..config.clone() },
        ] {
            if smaller != config && fails(&smaller) {
                config = smaller;
            }
        }

        if config == before {
            set_hook(hook);
            return config;
        }
    }
}
