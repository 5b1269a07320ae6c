//! Selects the steps of a seed by their numbers, for `--only-faults`. Releases up to 0.7.0 printed such commands, so
//! their steps remain available even where the generator no longer uses them.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_sys::error::CommandError;

use super::action_trials::Trials;
use super::call_faults;
use super::episodes::interrupted_join;
use super::fault_numbers;
use super::generator::{
    Extras, Part, final_kill, omits_basic_faults, plan, random_steps, schedule_length, sequence,
};
use super::variants;
use crate::stack::actions::is_repeated_delay;
use crate::stack::config::StackConfig;
use crate::stack::fault_type::FaultType;
use crate::stack::minimizing::join_race;
use crate::stack::schedule::shift_to_start;

/// Returns the steps of a seed that have these numbers. Fails if a number selects nothing.
pub(crate) fn select(
    seed: u64,
    config: &StackConfig,
    detection_time: Duration,
    numbers: &[usize],
) -> Result<Vec<ScheduledFault>, CommandError> {
    let mut faults = released_steps(seed, config, detection_time);
    let mut current = plan(seed, config, detection_time);
    current.retain(|step| faults.iter().all(|released| released.number != step.number));
    faults.extend(current);

    let mut known: Vec<_> = faults.iter().map(|fault| fault.number).collect();
    known.sort_unstable();

    if !config.vm {
        // The minimizer may have chosen any of the delays.
        faults.retain(|planned| !is_repeated_delay(&planned.fault));
        faults.splice(..0, call_faults::all_delays(detection_time));
    }
    faults.extend(variants::all(&faults, config.nodes, detection_time));
    faults.extend((1..=config.nodes).flat_map(|node| join_race::reboots(node, detection_time)));
    faults.retain(|fault| numbers.contains(&fault.number));

    if let Some(unknown) = numbers.iter().find(|number| faults.iter().all(|fault| fault.number != **number)) {
        let known: Vec<_> = known.iter().map(usize::to_string).collect();
        return Err(CommandError::usage(format!(
            "--only-faults: seed {seed} has no fault {unknown}, but {}; pass the same --regions, --nodes, --faults and \
             --max-concurrent-faults as in the check that printed the number",
            if known.is_empty() { "none".into() } else { known.join(",") }
        )));
    }

    faults.sort_by_key(|fault| fault.at);
    Ok(shift_to_start(faults))
}

/// All steps that had a number in 0.7.0.
fn released_steps(seed: u64, config: &StackConfig, detection_time: Duration) -> Vec<ScheduledFault> {
    let is_even = seed % 2 == 0 && !omits_basic_faults(seed, config);
    let extras = Extras {
        has_group_partition: seed % 3 == 1,
        has_renumbering: seed % 4 == 3,
        has_term_stack: seed % 2 == 1 && !omits_basic_faults(seed, config),
        has_early_device_fault: is_even,
        device_index: seed / 2,
        has_late_fence_failure: seed % 3 == 0,
        fence_numbers: fault_numbers::RELEASED_FENCE_EPISODE,
    };
    let mut steps = random_steps(seed, config, detection_time, &extras);
    let trials = Trials::new(seed, config, detection_time, &steps).released_steps();

    let has_crashes = seed % 5 == 2 || config.regions > 0 && seed % 5 == 1;
    if config.adds(FaultType::CrashAtCall, has_crashes) {
        let random = &mut sequence(seed, Part::Crashes);
        steps.extend(call_faults::crashes(random, config.nodes, schedule_length(detection_time)));
    }
    if config.adds(FaultType::HangStack, is_even) && config.adds(FaultType::KillStack, is_even) {
        let peer = final_kill(seed, config.nodes);
        if let Some(episode) = interrupted_join(&steps, peer, detection_time) {
            steps.extend(episode);
        }
    }

    steps.extend(trials);
    steps
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::FaultKind;

    use super::*;
    use crate::stack::schedule_file::format_step;

    const DETECTION_TIME: Duration = Duration::from_secs(2);

    #[test]
    fn released_seeds_still_have_their_interrupted_joins() {
        let config =
            StackConfig { nodes: 3, regions: 1, faults: FaultType::all(false), ..StackConfig::default() };
        let mut count = 0;
        for steps in (1..=20).map(|seed| released_steps(seed, &config, DETECTION_TIME)) {
            let find = |number| steps.iter().find(|step| step.number == number);
            let Some(pause) = find(fault_numbers::PAUSE_DURING_JOIN) else { continue };
            let kill = find(fault_numbers::KILL_DURING_JOIN).unwrap();

            let is_interrupted = |step: &ScheduledFault| {
                step.fault.kind == FaultKind::Mount
                    && step.fault.cables == kill.fault.cables
                    && (pause.at..kill.at).contains(&step.at)
            };
            assert!(steps.iter().any(is_interrupted), "no join is interrupted: {steps:?}");
            assert!(kill.at < pause.at + pause.duration, "{kill:?} follows the end of {pause:?}");
            count += 1;
        }
        assert!(count >= 4, "{count}");
    }

    #[test]
    fn a_number_selects_its_step_or_is_an_error() {
        let config = StackConfig { nodes: 3, faults: FaultType::all(false), ..StackConfig::default() };
        let select = |numbers: &[usize]| select(7, &config, DETECTION_TIME, numbers);

        let texts: Vec<_> = select(&[5, 20_082]).unwrap().iter().map(|step| step.fault.to_string()).collect();
        assert_eq!(texts, ["n2 waits 500 ms before symlink of a peer", "stack on n1 hung"]);

        for unknown in [55, 101, 40_082] {
            let message = select(&[5, unknown]).unwrap_err().message;
            assert!(message.contains(&format!("has no fault {unknown}, but 1,2,")), "{message}");
        }
    }

    /// The checksum is from 71314a94.
    #[test]
    fn released_numbers_select_the_same_steps() {
        let mut checksum = 0u64;
        for (nodes, regions) in [(3, 0), (5, 2)] {
            for faults in [FaultType::all(false), vec![FaultType::FenceSlow, FaultType::StallAtCall]] {
                let config = StackConfig { nodes, regions, faults, ..StackConfig::default() };
                for seed in 0..60 {
                    let released = released_steps(seed, &config, DETECTION_TIME);
                    let numbers: Vec<_> = released.iter().map(|step| step.number).collect();
                    let mut steps = select(seed, &config, DETECTION_TIME, &numbers).unwrap();
                    steps.sort_by_key(|step| step.number);

                    for step in steps {
                        for byte in format!("{} {}", step.number, format_step(&step)).bytes() {
                            checksum = checksum.wrapping_mul(31).wrapping_add(byte.into());
                        }
                    }
                }
            }
        }
        assert_eq!(checksum, 7_201_803_653_754_819_537);
    }

    #[test]
    fn the_numbers_of_a_generated_schedule_select_its_steps() {
        let config =
            StackConfig { nodes: 16, regions: 2, faults: FaultType::all(false), ..StackConfig::default() };
        for seed in 1..=20 {
            let mut planned = shift_to_start(plan(seed, &config, DETECTION_TIME));
            let numbers: Vec<_> = planned.iter().map(|step| step.number).collect();
            let mut selected = select(seed, &config, DETECTION_TIME, &numbers).unwrap();

            planned.sort_by_key(|step| step.number);
            selected.sort_by_key(|step| step.number);
            assert_eq!(selected, planned);
        }
    }
}
