//! Tests of `uo2cb watch`, `uo2cb hold` and other clients of the control socket.

use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::{Value, json};
use uo2cb::protocol::{Edge, Word};
use uo2cb_control::Failure;
use uo2cb_test_support::poll::TIMEOUT;

use crate::common::{
    TestEnv, assert_contains_all, kill, receive_response, send_request, stdout_lines, until, wait_for_exit,
};

/// The consumers must have printed an event by the time `link` or `unlink` returns. The test therefore reads
/// their output without polling.
#[needs(Fuse)]
#[test]
fn consumers_print_each_event_once_before_the_call_returns() {
    let env = TestEnv::mounted("");
    let watch = env.subscribe("watch --json");
    let hold = env.subscribe("hold R --json --priority -3");

    for round in 0..50 {
        for (edge, count) in [("up", 2 * round + 1), ("down", 2 * round + 2)] {
            if edge == "up" {
                env.link("n2")
            } else {
                env.unlink("n2")
            }

            for subscriber in [&watch, &hold] {
                let lines = subscriber.lines().len();
                let events = subscriber.events();
                assert_eq!(lines, count + 1);
                assert_eq!(events.len(), count);
                let event = &events[count - 1];
                assert_eq!(event.number, count as u64 - 1);
                assert_eq!(event.edge.word(), edge);
                assert_eq!(event.region.as_deref(), Some("R"));
                assert_eq!(event.node.name.as_str(), "n2");
                assert_eq!(event.pid, rustix::thread::gettid().as_raw_nonzero().get().try_into().ok());
            }
        }
    }
}

#[needs(Fuse)]
#[test]
fn hold_pins_the_region_until_it_exits_or_is_killed() {
    let env = TestEnv::mounted("");
    env.link("n1");
    let region = env.at("cluster/c/heartbeat/R");

    for signal in [libc::SIGTERM, libc::SIGKILL] {
        let mut hold = env.subscribe("hold R");
        assert_eq!(hold.lines(), ["hold R: holding, up: n1 (1)"]);
        env.unlink("n1");
        assert_contains_all(&hold.lines()[1], &["n1 (1) down, unlinked by pid"]);
        assert_eq!(fs::remove_dir(&region).unwrap_err().raw_os_error(), Some(libc::EBUSY));

        hold.signal(signal);
        let code = hold.wait_for_exit();
        if signal == libc::SIGTERM {
            assert_eq!(code, Some(0));
            assert_eq!(hold.lines()[2], "hold R: released");
        }
        until("released", || env.status().regions[0].holds == 0);
        env.link("n1");
    }

    env.unlink("n1");
    fs::remove_dir(&region).unwrap();
    env.fails("hold R", 1, "hold R: no such region (ENOENT)");
}

#[needs(Fuse)]
#[test]
fn stopped_watcher_delays_one_event_and_is_evicted() {
    let env = TestEnv::mounted("--consumer-timeout 20s");
    let mut stopped = env.subscribe("watch --json");
    let other = env.subscribe("watch");

    stopped.signal(libc::SIGSTOP);
    let start = Instant::now();
    env.link("n1");
    assert!(start.elapsed() >= Duration::from_millis(19_900), "{:?}", start.elapsed());
    assert_eq!(other.lines().len(), 2);
    let message = format!("(pid {}) disconnected: timed out on event 0", stopped.pid());
    until("the timeout is logged", || env.log(env.pid()).contains(&message));

    // The node has evicted the stopped watcher, so the next event is not delayed.
    assert_eq!(env.status().consumers, 1);
    env.unlink("n1");
    assert_eq!(other.lines().len(), 3);

    stopped.signal(libc::SIGCONT);
    assert_eq!(stopped.wait_for_exit(), Some(1));
    let messages = stopped.messages();
    assert_eq!(messages[1].event.as_ref().map(|event| event.number), Some(0));
    let last = &messages[2];
    let why = "expelled: disconnected for not acknowledging an event within 20s; \
               for a slow consumer, start the node with a longer UO2CB_CONSUMER_TIMEOUT";
    assert_eq!(last.ended.as_deref(), Some(why));
    assert_eq!(last.what.as_deref(), Some("expelled"));
}

#[needs(Fuse)]
#[test]
fn a_wrong_acknowledgement_is_reported_with_both_numbers() {
    let env = TestEnv::mounted("--consumer-timeout 5s");
    let mut client = env.client();
    client.send(&json!({"request": "watch"})).unwrap();
    client.receive_line().unwrap();

    let ended = thread::scope(|scope| {
        scope.spawn(|| env.link("n1"));
        loop {
            let line = client.receive_line_within(TIMEOUT).unwrap().unwrap();
            if line.event.is_some() {
                client.send(&json!({"delivered": 7})).unwrap();
            }
            if let Some(ended) = line.ended {
                return ended;
            }
        }
    });

    assert!(
        ended.starts_with("expelled: disconnected for acknowledging event 7 instead of event 0; "),
        "{ended}"
    );
    let message =
        format!("(pid {}) disconnected: acknowledged event 7 instead of event 0", std::process::id());
    until("the eviction is logged", || env.log(env.pid()).contains(&message));
}

#[needs(Fuse)]
#[test]
fn invalid_requests_do_not_disturb_the_node() {
    let env = TestEnv::mountable();
    env.mount();
    let mut client = env.client();
    let mut stream = client.sender().unwrap();

    let requests: [(&[u8], &str); 13] = [
        (b"", "error"),
        (b"nonsense", "error"),
        (b"\xff\xfe", "error"),
        (b"[]", "error"),
        (b"7", "error"),
        (b"{\"request\":7}", "error"),
        (b"{\"request\":\"hold\"}", "error"),
        (b"{\"request\":\"hold\",\"region\":\"R\",\"priority\":1e99}", "error"),
        (b"{\"delivered\":7}\n{\"request\":\"status\"}", "status"),
        (b"{\"request\":\"hold\",\"region\":\"R\"}", "error"),
        (b"{\"request\":\"watch\"}", "watching"),
        (b"{\"request\":\"watch\"}", "error"),
        (b"{\"request\":\"release\"}", "released"),
    ];
    for (request, key) in requests {
        stream.write_all(&[request, b"\n"].concat()).unwrap();
        let response = receive_response(&mut client);
        assert!(response.get(key).is_some(), "{request:?}: {response}");
    }

    // An overlong line gets an error, and the node closes the connection.
    let mut huge = env.client();
    let _ = huge.sender().unwrap().write_all(&[b'x'; 100_000]);
    let why = huge.receive().unwrap_err();
    assert!(matches!(huge.receive(), Err(Failure::Closed | Failure::Connection(_))), "{why}");

    // Connect more clients than the node accepts. None of them reads its responses.
    let clients: Vec<_> = (0..100).map(|_| env.client()).collect();
    for client in &clients {
        let mut stream = client.sender().unwrap();
        let _ = stream.set_write_timeout(Some(Duration::from_millis(1)));
        let _ = (0..200).all(|_| stream.write_all(b"{\"request\":\"status\"}\n").is_ok());
    }
    env.create_cluster();
    // These clients must not block a symlink.
    let mut ln =
        env.shell("ln -s $PWD/config/cluster/c/node/n1 config/cluster/c/heartbeat/R/").spawn().unwrap();
    assert!(wait_for_exit(&mut ln).success());
    drop(clients);
    until("the node responds again", || env.run("status").status.success());
    env.ok("umount config");
}

#[needs(Fuse)]
#[test]
fn nohup_keeps_a_hold() {
    let env = TestEnv::mounted("");
    let mut shell = env.shell("trap '' HUP; exec \"$0\" hold R");
    let mut hold = shell.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = stdout_lines(&mut hold);
    assert_eq!(lines.next().unwrap(), "hold R: holding, up: none");

    kill(hold.id() as i32, libc::SIGHUP);
    env.link("n1");
    assert_contains_all(&lines.next().unwrap(), &["n1 (1) up"]);

    kill(hold.id() as i32, libc::SIGTERM);
    assert!(hold.wait().unwrap().success());
}

/// Starts a client that sends `lines` as requests and then stays silent.
fn spawn_silent_client(env: &TestEnv, lines: &[&str]) -> Child {
    let mut client = env.external("perl");
    client
        .args(["-e", include_str!("silent_client.pl")])
        .arg(env.socket().unwrap())
        .args(lines)
        .stdout(Stdio::piped());
    let mut client = client.spawn().unwrap();
    let mut answers = stdout_lines(&mut client);
    // Do not wait for the response to `expect`. The node may kill the client before the client has printed
    // that response.
    for line in lines.iter().filter(|line| !line.contains("expect")) {
        let answer = answers.next().unwrap();
        assert!(!answer.starts_with("{\"error\""), "{line}: {answer}");
    }
    client
}

#[needs(Fuse)]
#[test]
fn ephemeral_links_are_removed_with_their_client() {
    let env = TestEnv::mounted("");
    let hold = env.subscribe("hold R --json");
    let tie = |node| format!(r#"{{"request":"tie","link":"cluster/c/heartbeat/R/{node}"}}"#);
    env.link("n1");
    env.link("n2");

    let untie = tie("n2").replace("tie", "untie");
    let mut killed = spawn_silent_client(&env, &[&tie("n1"), &tie("missing"), &tie("n2"), &untie]);
    killed.kill().unwrap();
    killed.wait().unwrap();
    until("n1 is down", || hold.events().len() == 3);
    let last = &hold.events()[2];
    assert_eq!(last.edge, Edge::Down);
    assert_eq!(last.pid, Some(killed.id()));
    assert!(!env.at("cluster/c/heartbeat/R/n1").is_symlink());

    // A client that meets its `expect` deadline is left alone. A client that misses it is killed.
    let mut responsive = env.client();
    let mut expect =
        |within: Value| send_request(&mut responsive, json!({"request": "expect", "within_ms": within}));
    assert_eq!(expect(60_000.into()), json!({"expected": {"within_ms": 60_000}}));
    let mut hangs = spawn_silent_client(&env, &[&tie("n2"), r#"{"request":"expect","within_ms":300}"#]);
    assert_eq!(hangs.wait().unwrap().signal(), Some(libc::SIGKILL));
    until("n2 is down", || hold.events().len() == 4);
    let why = format!("pid {} sent nothing for 300 ms; killed it", hangs.id());
    until("the log gives the reason", || env.log(env.pid()).contains(&why));
    assert_eq!(expect(Value::Null), json!({"expected": {"within_ms": null}}));

    for invalid in [
        json!({"request": "tie"}),
        json!({"request": "untie", "link": 7}),
        json!({"request": "expect"}),
        json!({"request": "expect", "within_ms": -1}),
        json!({"request": "expect", "within_ms": 0}),
        json!({"request": "expect", "within_ms": 86_400_001}),
    ] {
        assert!(send_request(&mut responsive, invalid.clone()).get("error").is_some(), "{invalid}");
    }
}

#[needs(Fuse)]
#[test]
fn tie_accepts_only_valid_link_paths() {
    let env = TestEnv::mountable();
    env.mount();
    let mut client = env.client();
    let mut tie = |link: &str| send_request(&mut client, json!({"request": "tie", "link": link}));

    // A stack may start before the cluster is configured.
    assert_eq!(tie("cluster/a/heartbeat/R/n1")["linked"], false);

    env.create_cluster();
    env.link("n1");
    for (link, exists) in [
        ("cluster/c/heartbeat/R/n1", true),
        ("/cluster/c//heartbeat/./R/n1/", true),
        ("cluster/c/heartbeat/R/n7", false),
        ("cluster/c/heartbeat/later/n1", false),
    ] {
        let answer = if exists { json!({"tied": link}) } else { json!({"tied": link, "linked": false}) };
        assert_eq!(tie(link), answer);
    }

    let region = "r".repeat(33);
    let node = "n".repeat(65);
    let mounted = format!("{}/cluster/c/heartbeat/R/n1", env.mount.display());
    for (link, why) in [
        ("", ": expected a link path relative to the root of the tree, such as cluster/c/heartbeat/R/n1"),
        ("n1", "n1: expected a link path relative to the root"),
        (
            &mounted,
            &format!("{}: expected a link path relative to the root", mounted.trim_start_matches('/')),
        ),
        ("cluster/c/heartbeat/R", "expected a link path relative to the root"),
        ("cluster/c/heartbeat/R/n1/n1", "expected a link path relative to the root"),
        ("cluster/c/heartbaet/R/n1", "cluster/c/heartbaet/R/n1: expected a link"),
        ("cluster/c/node/R/n1", "expected a link path relative to the root"),
        ("cluster/d/heartbeat/R/n1", "cluster d does not exist; this node's cluster is c"),
        (&format!("cluster/c/heartbeat/{region}/n1"), &format!("invalid region name {region}")),
        (&format!("cluster/c/heartbeat/R/{node}"), &format!("invalid node name {node}")),
        ("cluster/c/heartbeat/R/..", "invalid node name .."),
        ("cluster/c/heartbeat/R/n\0", "invalid node name n"),
    ] {
        let answer = tie(link);
        assert!(answer["error"].as_str().is_some_and(|message| message.contains(why)), "{link}: {answer}");
    }

    let mut untie = |link: &str| send_request(&mut client, json!({"request": "untie", "link": link}));
    let link = "cluster/c/heartbeat/R/n7/";
    assert_eq!(untie(link), json!({"untied": link}));
    assert_eq!(untie(link), json!({"untied": link, "tied": false}));

    // The link is removed when its client disconnects.
    drop(client);
    until("n1 is down", || fs::symlink_metadata(env.at("cluster/c/heartbeat/R/n1")).is_err());
}

#[needs(Fuse)]
#[test]
fn a_client_stays_usable_at_its_limit_of_tied_links() {
    let env = TestEnv::mounted("");
    // The links of another client do not count towards the limit.
    let mut other = env.client();
    let response = send_request(&mut other, json!({"request": "tie", "link": "cluster/c/heartbeat/R/n2"}));
    assert_eq!(response["linked"], false, "{response}");

    let mut client = env.client();
    let mut ask_for = |request: &str, region: usize| {
        let link = format!("cluster/c/heartbeat/R{region}/n1");
        send_request(&mut client, json!({"request": request, "link": link}))
    };

    for region in 0..1024 {
        assert_eq!(ask_for("tie", region)["linked"], false, "region {region}");
    }
    assert_eq!(ask_for("tie", 1024)["error"], "a client can tie at most 1024 links");

    assert_eq!(ask_for("tie", 7)["linked"], false);
    assert_eq!(ask_for("untie", 7)["error"], Value::Null);
    assert_eq!(ask_for("tie", 1024)["linked"], false);
}

#[needs(Fuse)]
#[test]
fn tie_is_refused_with_the_disk_heartbeat() {
    let env = TestEnv::mountable();
    env.ok("mount config");
    env.create_disk_region().unwrap();
    let mut client = env.client();

    for region in ["R", "later"] {
        let link = format!("cluster/c/heartbeat/{region}/n1");
        let why = format!("region {region} does not accept symlinks in heartbeat mode disk");
        assert_eq!(send_request(&mut client, json!({"request": "tie", "link": link}))["error"], why);
    }
}

#[needs(Fuse)]
#[test]
fn requests_are_carried_out_after_the_client_has_closed() {
    let env = TestEnv::mounted("");
    let daemon = env.pid();
    let request = |name, node| json!({"request": name, "link": format!("cluster/c/heartbeat/R/{node}")});
    let is_up = |node| env.at("cluster/c/heartbeat/R").join(node).is_symlink();
    env.link("n1");

    for (earlier, count) in [("status", 1), ("status", 500), ("watch", 1)] {
        env.link("n2");
        let mut client = env.client();
        for node in ["n1", "n2"] {
            send_request(&mut client, request("tie", node));
        }
        let input =
            format!("{}\n", json!({"request": earlier})).repeat(count) + &request("untie", "n1").to_string();

        kill(daemon, libc::SIGSTOP);
        client.sender().unwrap().write_all(input.as_bytes()).unwrap();
        drop(client);
        kill(daemon, libc::SIGCONT);

        until("the link that is still tied has been removed", || !is_up("n2"));
        assert!(is_up("n1"), "the untie after {count} {earlier} requests was lost");
    }
}

#[needs(Fuse)]
#[test]
fn a_request_is_carried_out_although_many_clients_follow() {
    let env = TestEnv::mounted("");
    let daemon = env.pid();
    env.link("n1");

    kill(daemon, libc::SIGSTOP);
    env.client().send(&json!({"request": "tie", "link": "cluster/c/heartbeat/R/n1"})).unwrap();
    for _ in 0..100 {
        env.client();
    }
    kill(daemon, libc::SIGCONT);

    until("the tied link has been removed", || !env.at("cluster/c/heartbeat/R/n1").is_symlink());
}
