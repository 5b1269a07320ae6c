//! Tells the lab supervisor of the events that only the check knows about, for its fault journal (`faults.log`).

use std::time::Duration;

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::LabDir;
use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::{LabRequest, ScheduledFault};
use uo2cb_pacemaker::Scenario;
use uo2cb_protocol::journal::{FaultLine, TimeZero};
use uo2cb_sys::error::CommandError;

/// Records the start of a run of the stack check. The console and the timeline count time from `started`.
pub(crate) fn record_run_start(lab_dir: &LabDir, started: Duration) -> Result<(), CommandError> {
    append(lab_dir, started, FaultLine { time_zero: Some(TimeZero::Run), ..FaultLine::default() })
}

/// Records that a fault which the check itself injects has taken effect.
pub(crate) fn record_fault(
    lab_dir: &LabDir,
    planned: &ScheduledFault,
    time: Duration,
) -> Result<(), CommandError> {
    append(lab_dir, time, FaultLine { fault: Some(planned.fault.to_string()), ..details(planned) })
}

/// Records the end of a fault from [`record_fault`].
pub(crate) fn record_heal(
    lab_dir: &LabDir,
    planned: &ScheduledFault,
    time: Duration,
) -> Result<(), CommandError> {
    append(lab_dir, time, FaultLine { healed: Some(planned.fault.to_string()), ..details(planned) })
}

fn details(planned: &ScheduledFault) -> FaultLine {
    FaultLine {
        details: Some(planned.fault.clone()),
        fault_number: Some(planned.number),
        ..FaultLine::default()
    }
}

/// Records a scenario of the Pacemaker check whose fault has just been healed. The console and the timeline
/// count time from `injected`.
pub(crate) fn record_scenario(
    lab_dir: &LabDir,
    scenario: Scenario,
    title: &str,
    injected: Duration,
) -> Result<(), CommandError> {
    append(lab_dir, injected, FaultLine { time_zero: Some(TimeZero::Fault), ..FaultLine::default() })?;

    let healed = match scenario {
        Scenario::CorosyncCrash => injected,
        Scenario::StopFailure => unix_now(None),
        // The lab supervisor injects the faults of these scenarios, and has already recorded them in the
        // journal.
        Scenario::NodeCrash | Scenario::Partition | Scenario::NodeHang | Scenario::PartitionedStart => {
            return Ok(());
        }
    };

    append(lab_dir, injected, FaultLine { fault: Some(title.into()), ..FaultLine::default() })?;
    append(lab_dir, healed, FaultLine { healed: Some(title.into()), ..FaultLine::default() })
}

fn append(lab_dir: &LabDir, time: Duration, entry: FaultLine) -> Result<(), CommandError> {
    let entry = Box::new(FaultLine { time: time.into(), ..entry });
    send_request(lab_dir, LabRequest::Record { entry }).map(drop)
}
