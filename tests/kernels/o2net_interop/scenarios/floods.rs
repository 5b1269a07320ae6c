//! Scenarios in which peers flood the subject. The subject must not leak, spin, miss a heartbeat or drop a
//! well-behaved peer.
//!
//! A flood repeats the same log message many times. The kernel logs every repetition. The daemon logs the
//! first few and counts the rest.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
use uo2cb_sys::process_tree::to_pid;
use uo2cb_tests::guest::Error;
use uo2cb_tests::{host_programs, parallel};

use super::messages::{KEY, TIMEOUT};
use super::{LOST, PEER, Scenario, UNHANDLED};
use crate::harness::nodes::Kind;
use crate::harness::o2net_wire::{Handshake, Header, REQUEST};
use crate::o2net_interop::scripted_peer::Peer;
use crate::o2net_interop::testbed::{SUBJECT, Testbed, UNKNOWN_NODE, wait};

pub(super) const ALL: &[Scenario] = &[
    ("a flood of strangers from changing ports", unknown_nodes),
    ("a flood of second connections", duplicates),
    ("a flood of connections that end", short_connections),
    ("a flood of handshakes that differ", mismatches),
    ("a flood of requests", requests),
    ("a flood of negotiation", negotiation),
    ("floods from all sides simultaneously", all_sides),
    ("the system has no room for another connection", out_of_descriptors),
];

/// How many lines of one kind the daemon logs before it starts suppressing them.
const LOG_BURST: usize = 20;
/// The longest allowed gap between heartbeats on a busy host. It is less than the write timeout of 12 s.
const MAX_BEAT_GAP: Duration = Duration::from_secs(10);
/// How much the daemon's resident memory may grow during a flood. The limit allows for queued data and for
/// memory that the allocator retains.
const MAX_GROWTH_KIB: u64 = 24 * 1024;

#[derive(Clone, Copy)]
struct Usage {
    resident: u64,
    descriptors: usize,
    cpu: Duration,
}

impl Usage {
    fn of(env: &Testbed) -> Result<Option<Self>, Error> {
        let Some(pid) = env.subject.pid() else { return Ok(None) };
        let resident = host_programs::resident_kib(pid)?;
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // User and system time, in hundredths of a second. Parse after the process name, which may contain
        // any character.
        let fields = stat.rsplit_once(')').ok_or("the daemon's stat has no name")?.1.split_whitespace();
        let ticks = fields.skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
        Ok(Some(Self {
            resident,
            descriptors: fs::read_dir(format!("/proc/{pid}/fd"))?.count(),
            cpu: Duration::from_millis(ticks * 10),
        }))
    }
}

/// Runs `flood`, then checks the subject's heartbeat and resource usage. `flood` returns the number of
/// operations that it performed.
pub(super) fn run_flood(
    env: &mut Testbed,
    flood: impl FnOnce(&mut Testbed) -> Result<usize, Error>,
) -> Result<(), Error> {
    let before = Usage::of(env)?;
    let begin = Instant::now();
    let done = flood(env);
    let took = begin.elapsed();
    let count = done?;

    let beats = env.blocks.writes().into_iter().filter(|block| block.node == SUBJECT && block.at > begin);
    let beats: Vec<_> =
        [begin].into_iter().chain(beats.map(|block| block.at)).chain([Instant::now()]).collect();
    let gap = beats.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    if gap > MAX_BEAT_GAP {
        return Err(format!("no beat for {gap:?}").into());
    }

    let Some((before, after)) = before.zip(Usage::of(env)?) else { return Ok(()) };
    let log: usize = env.lines().iter().map(|line| line.text.len() + 1).sum();
    println!(
        "    {count} in {:.2} s: CPU {:?}, memory {} KiB before and {} after, descriptors {} and {}, log {log} \
         bytes in {} lines, no beat for {:.2} s at most",
        took.as_secs_f64(),
        after.cpu.saturating_sub(before.cpu),
        before.resident,
        after.resident,
        before.descriptors,
        after.descriptors,
        env.lines().len(),
        gap.as_secs_f64(),
    );

    if after.resident > before.resident + MAX_GROWTH_KIB {
        return Err("the daemon's memory has grown".into());
    }
    let released = || Ok(Usage::of(env)?.is_some_and(|now| now.descriptors <= before.descriptors));
    wait("descriptors as before", released)?;
    wait_until_idle(env)
}

fn wait_until_idle(env: &Testbed) -> Result<(), Error> {
    // Working off the backlog may take a while.
    wait("a second with little CPU use", || {
        let baseline = Usage::of(env)?;
        let begin = Instant::now();
        std::thread::sleep(Duration::from_secs(1));
        let used = Usage::of(env)?.zip(baseline).map(|(now, baseline)| now.cpu.saturating_sub(baseline.cpu));
        Ok(used.is_none_or(|used| used <= begin.elapsed() / 2))
    })
}

/// Counts the log messages that contain `of`, including repeated and suppressed ones.
fn count_with_suppressed(env: &Testbed, of: &str) -> usize {
    let number = |text: &str, before: &str| text.strip_prefix(before)?.split(' ').next()?.parse().ok();
    let mut total = 0;
    let mut last = false;
    for line in env.lines() {
        let text = line.text.as_str();
        if let Some(more) = number(text, "last message repeated ") {
            total += if last { more } else { 0 };
            continue;
        }
        last = text.contains(of);
        total += if last { number(text, "suppressed ").unwrap_or(1) } else { 0 };
    }
    total
}

/// Checks that the subject logged a message `count` times. Suppressed repetitions count too. `of` is a part
/// of the message's text.
fn expect_logged(env: &Testbed, of: &str, count: usize) -> Result<(), Error> {
    let total = || count_with_suppressed(env, of);

    // Allow one missing line for each connect timeout. At such a timeout, a kernel may drop a
    // half-established connection without logging it.
    let least = || match env.kind {
        Kind::Kernel => count.saturating_sub(env.count("No connection established with node")),
        Kind::Daemon => count,
    };
    wait(&format!("{count} times {of:?}, logged or suppressed"), || Ok(total() >= least()))?;

    let logged = env.count(of);
    let total = total();
    // Allow twice as many lines from a kernel. It may check and log the same handshake a second time before
    // it has closed the rejected connection.
    let most = if env.kind == Kind::Kernel { 2 * count } else { count };
    if !(least()..=most).contains(&total) {
        return Err(format!("{total} times {of:?}, and there were {count}").into());
    }

    let few = env.kind == Kind::Kernel || logged <= 2 * LOG_BURST;
    if few { Ok(()) } else { Err(format!("{logged} lines {of:?}").into()) }
}

/// The flood is smaller for a kernel, which logs every occurrence to its console.
fn flood_size(env: &Testbed, for_daemon: usize) -> usize {
    if env.kind == Kind::Kernel { 60 } else { for_daemon }
}

fn unknown_nodes(env: &mut Testbed) -> Result<(), Error> {
    connections(env, UNKNOWN_NODE, "o2net: Attempt to connect from unknown node at 10.9.0.99:", "")
}

fn duplicates(env: &mut Testbed) -> Result<(), Error> {
    let prefix = "o2net: Attempt to connect from node 'n6' at 10.9.0.6:";
    connections(env, PEER, prefix, " but it already has an open connection")
}

/// Floods the subject with connections that it must reject. The log line for a rejection consists of
/// `prefix`, the port and `suffix`. An established connection must keep working.
fn connections(env: &mut Testbed, from: u8, prefix: &str, suffix: &str) -> Result<(), Error> {
    let mut peer = env.establish(PEER)?;
    let count = flood_size(env, 3000);
    let mut ports = Vec::new();

    run_flood(env, |env| {
        for _ in 0..10 {
            ports.extend(env.connect_often(from, count / 10)?);
            peer.ping()?;
        }
        Ok(count)
    })?;

    for port in &ports[..LOG_BURST] {
        env.expect_line(&format!("{prefix}{port}{suffix}"))?;
    }
    expect_logged(env, prefix, count)?;
    peer.ping()?;
    env.expect_no_line(LOST)
}

fn short_connections(env: &mut Testbed) -> Result<(), Error> {
    let count = flood_size(env, 2000);
    run_flood(env, |env| {
        for turn in 0..count {
            let mut peer = env.greet(PEER, &env.handshake.bytes())?;
            peer.ping()?;
            peer.shutdown_write()?;
            peer.expect_close().map_err(|error| format!("{turn}: {error}"))?;
        }
        Ok(count)
    })?;

    expect_logged(env, "o2net: Accepted connection from node n6", count)?;
    expect_logged(env, LOST, count)?;
    env.establish(PEER).map(drop)
}

fn mismatches(env: &mut Testbed) -> Result<(), Error> {
    let count = flood_size(env, 2000);
    run_flood(env, |env| {
        for _ in 0..count {
            let mut peer = env.greet(PEER, &Handshake { idle: 6000, ..env.handshake }.bytes())?;
            peer.expect_close()?;
        }
        Ok(count)
    })?;

    let idle = env.handshake.idle;
    let line =
        format!("uses a network idle timeout of 6000 ms, but we use {idle} ms locally. Disconnecting.");
    expect_logged(env, &line, count)?;
    env.establish(PEER).map(drop)
}

fn requests(env: &mut Testbed) -> Result<(), Error> {
    let request = |number| Header { number, ..UNHANDLED }.with(&[7; 40]);
    let count = if env.kind == Kind::Kernel { 5000 } else { 200_000 };
    let requests: Vec<_> = (0..count).map(request).collect();

    let mut peer = env.establish(PEER)?;
    run_flood(env, |_| peer.pipeline(&requests, 1).map(|()| requests.len()))?;
    peer.ping()?;
    env.expect_no_line("o2net:")
}

fn negotiation(env: &mut Testbed) -> Result<(), Error> {
    let count = flood_size(env, 100_000);
    let request = Header { magic: REQUEST, kind: TIMEOUT, key: KEY, ..Header::default() };
    let requests: Vec<_> = (0..count).map(|number| request.with(&[[6, 7, 8][number % 3]])).collect();

    let mut peer = env.establish(PEER)?;
    run_flood(env, |_| peer.pipeline(&requests, 0).map(|()| count))?;
    expect_logged(env, "o2hb: receive negotiate timeout message from node", count)?;
    peer.ping()?;
    env.expect_no_line(LOST)
}

/// Runs `action` while all `peers` send requests as fast as possible. Returns the result of `action` and the
/// number of requests sent.
fn while_flooding<T>(
    peers: &mut [Peer],
    action: impl FnOnce() -> Result<T, Error>,
) -> Result<(T, usize), Error> {
    let requests = vec![UNHANDLED.with(&[7; 40]); 1000];
    let stop = AtomicBool::new(false);
    let send_all = &|peer: &mut Peer| {
        let mut count = 0;
        while !stop.load(Ordering::Relaxed) {
            peer.pipeline(&requests, 1)?;
            count += requests.len();
        }
        Ok(count)
    };
    let until_done = || {
        let done = action();
        stop.store(true, Ordering::Relaxed);
        done
    };
    parallel::both(until_done, || {
        parallel::all(peers.iter_mut().map(|peer| move || send_all(peer))).into_iter().sum()
    })
}

/// Three peers send requests while an unknown node keeps connecting. The flood lasts four heartbeat periods
/// against a daemon, and one second against a kernel.
fn all_sides(env: &mut Testbed) -> Result<(), Error> {
    let peers = [PEER, 7, 8];
    peers[1..].iter().try_for_each(|node| env.up(*node))?;
    let mut all = peers.iter().map(|node| env.establish(*node)).collect::<Result<Vec<_>, _>>()?;
    env.mark();

    let long = Duration::from_secs(if env.kind == Kind::Kernel { 1 } else { 8 });
    let mut attempts = 0;
    run_flood(env, |env| {
        let begin = Instant::now();
        let connect = || {
            while begin.elapsed() < long {
                attempts += env.connect_often(UNKNOWN_NODE, 20)?.len();
            }
            Ok(attempts)
        };
        while_flooding(&mut all, connect).map(|(attempts, requests)| attempts + requests)
    })?;

    expect_logged(env, "Attempt to connect from unknown node at 10.9.0.99:", attempts)?;
    env.expect_no_line("No longer connected")?;
    all.iter_mut().try_for_each(Peer::ping)?;

    drop(all);
    peers[1..].iter().try_for_each(|node| env.leave(*node))
}

/// If the daemon is out of file descriptors, a new connection waits. The daemon accepts it as soon as a
/// descriptor is available, even if the other connections are busy.
fn out_of_descriptors(env: &mut Testbed) -> Result<(), Error> {
    let Some(pid) = env.subject.pid().and_then(to_pid) else {
        println!("    skipped: the kernel has no such limit");
        return Ok(());
    };
    let limit = |limit: Rlimit| prlimit(Some(pid), Resource::Nofile, limit);
    [7, 8, 9].iter().try_for_each(|node| env.up(*node))?;
    let mut all = [PEER, 8, 9].iter().map(|node| env.establish(*node)).collect::<Result<Vec<_>, _>>()?;
    env.mark();

    // Set the limit to the lowest free descriptor number, so that none can be allocated.
    let open = |number: &u64| fs::symlink_metadata(format!("/proc/{pid}/fd/{number}")).is_ok();
    let free = (0..8).find(|number| !open(number)).unwrap_or(8);
    let before = limit(Rlimit { current: Some(free), maximum: getrlimit(Resource::Nofile).maximum })?;

    let mut other = env.connect(7)?;
    other.send(&env.handshake.bytes());
    while_flooding(&mut all, || {
        std::thread::sleep(Duration::from_millis(500));
        let refused = env.expect_no_line("Accepted");
        limit(before)?;
        let accepted = env.expect_line("o2net: Accepted connection from node n7 (num 7) at 10.9.0.7:7777");
        refused.and(accepted)
    })?;

    other.expect_handshake()?;
    env.expect_no_line(LOST)?;

    drop(all);
    [7, 8, 9].iter().try_for_each(|node| env.leave(*node))?;
    other.expect_close()
}
