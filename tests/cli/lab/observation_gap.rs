//! A lab cannot check its rules while its observer is paused. It must report that period as inconclusive, not
//! as a pass.

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, ok, until};

#[needs(Fuse, Namespaces)]
#[test]
fn paused_observer_reports_a_gap_and_resumes_checking() {
    let labs = Labs::of(User::Current);
    ok(labs.command("lab up --nodes 2 --mode user").env("UO2CB_CONSUMER_TIMEOUT", "20s"));
    let link = |on: u8, of: u8| labs.sh(on, &format!("ln -s $PWD/node/n{of} heartbeat/R/n{of}"));
    link(1, 1);

    labs.cause_observation_gap();
    let violations = labs.status("lab").broken;
    assert!(violations.is_empty(), "{violations:?}");
    assert_contains_all(&labs.ok("lab status"), &["\nINCONCLUSIVE  rules not checked from "]);

    link(2, 1);
    link(2, 2);
    labs.sh(1, "rm heartbeat/R/n2");
    until("the violation is reported", || !labs.status("lab").broken.is_empty());

    let status = labs.status("lab");
    assert_eq!(status.broken[0].rule, "alive");
    assert_eq!(status.broken[0].by.as_deref(), Some("n1"));
    assert_eq!(status.blind.len(), 1);
}
