//! The stack check: injects generated faults into a user's cluster stack, and reports the rules that it violates.
//!
//! A check is a [`campaign`] of independent runs, each in its own lab. Unless the user has given the stack's failure
//! detection time, a first run without generated faults measures it, because most durations derive from it. Before
//! that, the check replays the [`saved_reproducers`] of earlier checks.
//!
//! | Module | Job |
//! |---|---|
//! | [`generating`] | Turns a seed into the steps of a run. |
//! | [`running`] | Executes runs in labs. |
//! | [`minimizing`] | Searches for the fewest steps that reproduce a violation. |
//! | [`reporting`] | Describes what the runs have found, and what they have not tested. |
//!
//! The files beside them have the campaign, and the types that all four share.
//!
//! # The path of one run
//!
//! 1. `plan_run` (`campaign.rs`) passes a seed to [`generator::plan`], which draws the basic faults. The generator then
//!    adds the mounts ([`mount_generator`]), a delayed call ([`call_faults`]) and the [`episodes`].
//! 2. It appends the seed's share of the [`action_trials`], the [`device_trials`] and the [`freeze_trial`]. The steps
//!    become a [`Run`](outcome::Run). A replay reads them from a [`schedule_file`] instead.
//! 3. [`parallel`] waits until the host has capacity, and calls `runner::execute_run`. The runner boots a lab, starts
//!    the stack on each node, and waits for the cluster to form.
//! 4. The runner sends the steps of the first stage to the lab supervisor. The supervisor injects the faults of nodes,
//!    the network and the fence device, and checks the stack's symlinks against the rules of membership.
//! 5. The supervisor reports each change in a snapshot. `apply_snapshot` (`running/runner/event_loop.rs`) collects its
//!    violations, and injects the faults that the supervisor delegates, such as killing a stack. For a mount, the
//!    runner calls the [`mount_helper`], and then keeps the region in use with a [`simulated_mount`].
//! 6. When the steps have ended, the cluster must recover within a deadline. Then the next stage starts.
//! 7. After the last stage comes the *final kill*: one node dies permanently. The survivors must remove it, and
//!    continue without it.
//! 8. The runner stops the lab, and returns a [`RunOutcome`](outcome::RunOutcome) with the steps that took effect. A
//!    violation in any phase leads here early.
//! 9. `record_outcome` (`campaign.rs`) adds the outcome to the [`report`]. It announces and saves a violation immediately.
//!    For the first one of each rule, the minimizer ([`shrink`]) searches for the fewest steps that reproduce it. The
//!    check ends with a block for each of the [`violated_rules`].
//! 10. When all runs have finished, [`coverage`] compares what took effect with what the user has asked for.
//!     [`summary`](crate::results::summary) turns that evidence into the verdict: FAIL after any violation,
//!     INCONCLUSIVE after an error or if required evidence is missing, and PASS otherwise.
//!
//! # Terms
//!
//! | Term | Meaning |
//! |---|---|
//! | step | An entry of a schedule: a fault, a mount or a recovery. Its type is the lab's `ScheduledFault`. |
//! | basic fault | A fault at a random time, of a [basic type](fault_type::FaultType::is_basic). |
//! | episode | Faults that are timed to meet each other or a request. |
//! | action | A call on the tree or a fence request, at which a fault can hold the stack ([`actions`]). |
//! | stage | The steps between two recoveries. |
//! | trial | A stage that tests one fault or request in a cluster that has recovered. |
//! | phase | One wait of the runner, with its own time limit. |
//! | rerun | A run of the minimizer. |
//!
//! # Stability of seeds
//!
//! Users have recorded seeds and [`fault_numbers`], so a seed must keep its steps. Do not reorder the generator's
//! random draws, or the tables that a seed indexes.
//!
//! [`action_trials`]: generating::action_trials
//! [`call_faults`]: generating::call_faults
//! [`coverage`]: reporting::coverage
//! [`device_trials`]: generating::device_trials
//! [`episodes`]: generating::episodes
//! [`fault_numbers`]: generating::fault_numbers
//! [`freeze_trial`]: generating::freeze_trial
//! [`generator::plan`]: generating::generator::plan
//! [`mount_generator`]: generating::mount_generator
//! [`mount_helper`]: running::mount_helper
//! [`parallel`]: running::parallel
//! [`report`]: reporting::report
//! [`shrink`]: minimizing::shrink
//! [`simulated_mount`]: running::simulated_mount
//! [`violated_rules`]: reporting::violated_rules

mod actions;
pub(crate) mod campaign;
pub(crate) mod config;
mod context;
pub(crate) mod fault_type;
mod generating;
mod minimizing;
mod outcome;
mod reporting;
mod running;
mod saved_reproducers;
pub(crate) mod schedule;
pub(crate) mod schedule_file;
#[cfg(test)]
mod test_history;
