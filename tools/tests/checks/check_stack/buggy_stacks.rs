//! Buggy cluster stacks. Each is the example stack with a plausible mistake that violates one rule of
//! docs/stacks/writing-a-stack.md.

/// A variant of the example stack with one bug.
#[derive(Debug)]
pub(crate) struct BuggyStack {
    pub name: &'static str,
    /// The guideline that the stack ignores, as worded in docs/stacks/writing-a-stack.md.
    pub guideline: &'static str,
    /// The rule that the stack violates first on its schedule.
    pub rule: &'static str,
    /// The name of the file in schedules/ that exposes the bug.
    pub schedule: &'static str,
    /// The difference from the example, in the format of [`apply_patch`].
    pub patch: &'static str,
}

/// As in a diff, `-` marks removed lines and `+` added lines. Empty lines separate hunks.
pub(crate) fn apply_patch(stack: String, patch: &str) -> String {
    let patch = patch.trim_matches('\n').split("\n\n").filter(|change| !change.is_empty());
    patch.fold(stack, |stack, change| {
        let without = |mark: char| {
            let lines = change.lines().filter(|line| !line.starts_with(mark));
            lines.map(|line| format!("{}\n", &line[1..])).collect::<String>()
        };
        let (from, to) = (without('+'), without('-'));
        assert_eq!(stack.matches(&from).count(), 1, "{from}");
        stack.replace(&from, &to)
    })
}

pub(crate) fn all() -> Vec<BuggyStack> {
    let rules = CATALOG.split("\n# ").skip(1).filter_map(|rule| rule.split_once('\n'));
    let stacks =
        rules.flat_map(|(rule, stacks)| stacks.split("\n## ").skip(1).map(move |stack| (rule, stack)));
    let parse = |(guideline, stack): (&'static str, &'static str)| {
        let (about, patch) = stack.split_once('\n')?;
        let (name, about) = about.split_once(" | ")?;
        let (rule, schedule) = about.split_once(" | ")?;
        Some(BuggyStack { name, guideline, rule, schedule, patch })
    };
    stacks.map(|stack| parse(stack).unwrap()).collect()
}

/// Each `#` heading is a guideline. Each `##` heading below it is a stack (`name | violated rule | schedule`),
/// followed by its patch.
const CATALOG: &str = r##"
# Remove a node only after it has left or been fenced

## declares a silent node dead without fencing it | alive | pause
-    return subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0
+    return True

## removes a node, then fences it | alive | pause
-        if now - max(heard[node], alone) > SILENT and node not in dead and fence(node):
+        if now - max(heard[node], alone) > SILENT and node not in dead:
+            unlink(node)
+            fence(node)

## does not wait for a fence to complete | alive | pause
-    return subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0
+    subprocess.Popen(["uo2cb", "lab", "kill", node])  # meanwhile the others must hear this node
+    return True

## declares a node dead after 8 s of silence | alive | pause
-SILENT = 1.5  # seconds of silence after which a peer is fenced
+SILENT = 8  # seconds; then a node has given up

-    return subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0
+    return True

# Verify stop notifications

## mistakes a stopped stack for a dead node | alive | stopped-stack
+def has_stopped(node):
+    """Whether the node refuses a connection."""
+    try:
+        socket.create_connection((node, PORT), 1).close()
+    except ConnectionRefusedError:
+        return True
+    except OSError:
+        pass
+    return False
+
+
 def fence(node: str) -> bool:

+if ME in linked():
+    time.sleep(10)  # a restart is slow
+listener = socket.create_server((ME, PORT), backlog=4096)
 wire = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

+        if node in known and has_stopped(node):
+            unlink(node)
         if now - max(heard[node], alone) > SILENT and node not in dead and fence(node):

# Remove other nodes only while you have quorum

## declares its peers dead when it is isolated | alive | partition
-        alone = now  # without quorum, do not fence; the majority may fence this node
+        alone = now
+        for node in OTHERS:
+            if now - heard[node] > SILENT:
+                unlink(node)

# Mark a rebooted node as down, then as up

## compares member lists but not incarnations | former life | reboot
-SILENT = 1.5  # seconds of silence after which a peer is fenced
+SILENT = 4  # a node that boots may be back before

-    if linked().get(node) != life:
-        unlink(node)
-        state["links"][node] = life
-        save()
+    state["links"][node] = life
+    save()
+    if not os.path.islink(path(node)):

## resets its incarnation number at each boot | former life | reboot
-    state = {"life": time.time_ns(), "links": {}}
+    state = {"life": 1, "links": {}}

## accepts a link to its previous incarnation | former life | reboot
-    if all(node in dead or knows[node].get(ME) == state["life"] for node in OTHERS):
+    if all(node in dead or ME in knows[node] for node in OTHERS):

# Link a node everywhere before it mounts

## links itself first | unknown | crash
+link(ME, state["life"])
 wire = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)

## waits only for reachable peers to link it | former life | stalled-peers
-    if all(node in dead or knows[node].get(ME) == state["life"] for node in OTHERS):
+    if all(now - heard[node] > 0.5 or knows[node].get(ME) == state["life"] for node in OTHERS):

# Check that a region is unused before removing its symlinks

## removes all links, its own last, when it is isolated | alive | partition
-        alone = now  # without quorum, do not fence; the majority may fence this node
+        alone = now
+        for node in [*OTHERS, ME]:
+            unlink(node)

# Keep existing symlinks when the stack restarts

## clears the region when it starts | alive | restart
 os.makedirs(os.path.dirname(path(ME)), exist_ok=True)
+for node in [*OTHERS, ME]:
+    unlink(node)

## starts a new incarnation when its process restarts | alive | restart
-        state = json.load(file)
+        state = {**json.load(file), "life": time.time_ns()}

## crashes when a node dies | ended | crash
-            lives[node] += 1
+            lives[node.name] += 1

## runs twice on a node when it is started again | ended | restart
 wire.bind((ME, PORT))
+if os.fork():  # the work is done by a daemon in the background, which keeps the port
+    os.wait()
+    while True:
+        time.sleep(1)
+if os.fork():
+    os._exit(0)

# Make operations idempotent, and reconcile periodically

## fails if a link already exists | ended | reboot
-        unlink(node)
+        os.symlink(f"{CLUSTER}/node/{node}", path(node))
         state["links"][node] = life
         save()
-        os.symlink(f"{CLUSTER}/node/{node}", path(node))

## never removes a link | dead | crash
             dead.add(node)
-            unlink(node)

## fences with a command that fails if the node is down | dead | crash
-    return subprocess.run(["uo2cb", "lab", "kill", node]).returncode == 0
+    time.sleep(1)  # limits the rate of attempts
+    return subprocess.run(["uo2cb", "lab", "stop", node]).returncode == 0

## never resends its list of links | rest | interrupted-join
+    told = None
     while True:
         time.sleep(0.1)
+        news, told = None if known == told else known, known

-                wire.sendto(json.dumps([ME, state["life"], known]).encode(), (node, PORT))
+                wire.sendto(json.dumps([ME, state["life"], news]).encode(), (node, PORT))

-            lives[node], knows[node], heard[node] = life, links, time.monotonic()
+            lives[node], heard[node] = life, time.monotonic()
+            if links is not None:
+                knows[node] = links

## announces a death without the incarnation | alive | partition
+news = []  # of deaths, which the others should not miss
 def beat() -> None:

-                wire.sendto(json.dumps([ME, state["life"], known]).encode(), (node, PORT))
+                wire.sendto(json.dumps([ME, state["life"], known, news]).encode(), (node, PORT))

-        node, life, links = json.loads(wire.recv(65536))
+        node, life, links, late = json.loads(wire.recv(65536))
+        for other in late:
+            if other != ME and other in knows[other]:  # it counts as a member
+                unlink(other)

             dead.add(node)
+            news.append(node)

# Continue without a dead node

## leaves as soon as a node is dead | survivors | crash
-    if all(node in dead or knows[node].get(ME) == state["life"] for node in OTHERS):
+    if dead:
+        unlink(ME)
+    elif all(knows[node].get(ME) == state["life"] for node in OTHERS):

# Monitor your own agent

## keeps heartbeating after its main thread has crashed | dead | crash
-threading.Thread(target=beat, daemon=True).start()
+threading.Thread(target=beat).start()

-            lives[node] += 1
+            lives[node.name] += 1

# Use absolute symlink targets

## uses relative targets, but changes directory only on its first start | ended | restart
     state = {"life": time.time_ns(), "links": {}}
+    os.chdir(CLUSTER)

-        os.symlink(f"{CLUSTER}/node/{node}", path(node))
+        os.symlink(f"node/{node}", path(node))

# Identify nodes by name

## mistakes a list index for a node number | alive | pause
             dead.add(node)
-            unlink(node)
+            unlink(f"n{1 + OTHERS.index(node)}")
"##;
