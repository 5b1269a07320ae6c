//! The timelines of a failed check agree with its console output.

use super::fixture::{NO_FENCING, without_progress};
use super::replay::labs_with_long_silence;
use crate::common::{assert_contains_all, text};

/// Reads the timeline file that is named in `block`, a part of the console output. Asserts that both show the
/// same faults and times. Returns the timeline.
fn assert_same_clock(block: &str, violation_time: &str, read: impl Fn(&str) -> String) -> String {
    let values = |key: &'static str| block.lines().filter_map(move |line| line.trim().strip_prefix(key));
    let page = read(values("timeline: ").next().unwrap());
    for fault in values("fault: ") {
        let label = fault.replace('<', "&lt;").replace('>', "&gt;");
        let (name, times) = label.split_once(", ").unwrap();
        let start = times.split(" to ").next().unwrap();
        let row = format!("<td>{start}</td><td>lab</td><td>fault injected: {name}<");
        assert_contains_all(&page, &[&format!(">{label}<"), &row]);
    }

    let row = format!("<td>{violation_time}</td><td>lab</td><td>FAIL: live node evicted [live-eviction]: ");
    assert_contains_all(&page, &[&format!(">live node evicted [live-eviction] at {violation_time}<"), &row]);
    page
}

#[test]
#[ignore = "host tier: needs python3"]
fn the_timeline_shows_the_minimal_reproducer_and_links_to_the_full_run() {
    let labs = labs_with_long_silence(&[NO_FENCING]);

    let output = labs.run(
        "lab check --seed 2 --detection-time 6s --faults partition --max-concurrent-faults 1 -- ./stack.py",
    );

    let printed = text(&output.stdout);
    let errors = without_progress(&text(&output.stderr));
    assert!(errors.starts_with("uo2cb: FAIL: violations in 1 of 1 run "), "{printed}{errors}");
    assert!(printed.starts_with("FAIL  live node evicted [live-eviction]: "), "{printed}");

    let (full, minimal) =
        printed.split_once(" reproducer for seed 2: ").unwrap_or_else(|| panic!("{printed}"));
    // One failed run of the minimizer is enough for this test, so the search need not finish.
    assert!(minimal.contains("fault: partition n"), "{printed}");
    let time = |block: &str, after: &str| {
        let (_, rest) = block.split_once(after).unwrap();
        rest[..rest.find(" s").unwrap() + 2].to_owned()
    };

    assert!(!full.contains("fault: "), "only the reproducer lists its faults: {printed}");
    let page =
        assert_same_clock("timeline: check/2/timeline-full.html", &time(full, "seed 2, at "), |path| {
            labs.read(path)
        });
    assert_contains_all(&page, &["seed 2, full run", "<a href=\"timeline.html\">"]);

    assert!(minimal.contains("timeline: check/2/timeline.html\n"), "{printed}");
    let page = assert_same_clock(minimal, &time(minimal, "violation at "), |path| labs.read(path));
    assert_contains_all(&page, &["seed 2, reproducer", "<a href=\"timeline-full.html\">"]);

    let faults: usize = minimal.split_once(" of ").unwrap().0.parse().unwrap();
    assert!(page.matches("fault injected: ").count() <= faults, "{printed}");
    assert_eq!(labs.read("check/2/schedule.txt").matches("s partition ").count(), faults);
    assert!(labs.path("check/2/minimal/n1.out").exists());
    assert!(labs.path("check/2/lab/n1.log").exists());
    assert_eq!(labs.path("check").read_dir().unwrap().count(), 1, "the minimizer's runs are removed");

    // A later check in the same output directory must remove the reproducer of the earlier check.
    labs.run("lab check --seed 2 -- ./nothing");
    assert!(!labs.path("check/2/minimal").exists());
    assert!(!labs.path("check/2/timeline-full.html").exists());
}
