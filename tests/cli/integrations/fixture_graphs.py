"""Usage: fixture_graphs.py FIRST_SEED COUNT [OPTION OF `uo2cb run`]...

Generates a package of fixtures and tests for each seed, in the current directory. Runs them directly, with node
fixtures that do nothing, and then with the plugin under `uo2cb run`. The output of --setup-show, which has the order
and the outcomes, must be the same.

Some fixtures create a node in the cluster c, and tests print which nodes exist. This reveals a reset that is late or
missing. The direct run uses an ordinary directory instead of the tree.
"""

import difflib
import os
import random
import re
import subprocess
import sys
import textwrap
from pathlib import Path

SCOPES = ["session", "package", "module", "class", "function"]
BUILTINS = {"pytestconfig": "session", "tmp_path_factory": "session", "tmp_path": "function", "monkeypatch": "function"}
PARAMETRIZED = ["b", "f"]
NODE_FIXTURES = ["node", "uo2cb_node", "start_node", "uo2cb_start_node", "uo2cb_module_node"]

HEADER = """
import os, pathlib, pytest
NODES = pathlib.Path(os.environ["NODES"])
"""

# The hook does the work of the reset.
DO_NOTHING_PLUGIN = """
@pytest.fixture
def node(request, start_node): pass
@pytest.fixture
def uo2cb_node(request): pass
@pytest.fixture
def start_node(request): return lambda: None
@pytest.fixture
def uo2cb_start_node(request): return lambda: None
@pytest.fixture(scope="module")
def uo2cb_module_node(request): pass

last_owner = None

def pytest_runtest_setup(item):
    global last_owner
    if last_owner is not item.module:
        last_owner = None
    owner = item.module if "uo2cb_module_node" in item.fixturenames else item
    if owner is not last_owner and not item.name.startswith("test_without_node"):
        last_owner = owner
        for path in NODES.glob("made_*"):
            path.rmdir()
"""

# A fixture of a wider scope may change the tree if each of its instances serves only one test.
ONE_TEST_PER_INSTANCE = """
@pytest.fixture(scope="{scope}", params=[1, 2])
def member(request):
    (NODES / f"member{{request.param}}").mkdir()
    yield
    (NODES / f"member{{request.param}}").rmdir()
"""

UNRELATED_NODE = """
class TestUnrelatedName:
    @pytest.fixture
    def node(self): pass
"""


def generate_fixtures(rng, visible, receiver):
    """Return the code of one level's fixtures, and add their scopes to `visible`."""
    code = ""
    for name in sorted(rng.sample("abcdefgh", 3)):
        # An override may narrow the scope. If a wider fixture requests it, both runs must report that error.
        scope = rng.choice([*SCOPES[SCOPES.index(visible.get(name, "session")) :], visible.get(name, "function")])
        if receiver:
            scope = "function"
        usable = [one for one in visible if SCOPES.index(visible[one]) <= SCOPES.index(scope)]
        args = [one for one in usable if (one < name or one in BUILTINS) and rng.random() < 0.2]
        if name in visible and rng.random() < 0.7:
            args.append(name)
        rng.shuffle(args)

        # The override of a fixture with parameters inherits its scope, and pytest 7 fails if both are autouse.
        may_inherit = name in visible and name in PARAMETRIZED
        params = [1, 2] if name in PARAMETRIZED and not may_inherit and rng.random() < 0.5 else None
        autouse = not may_inherit and rng.random() < 0.3

        body = f"(NODES / 'made_{name}').mkdir(exist_ok=True)" if scope == "function" and not may_inherit else "pass"
        body = rng.choices([body, "pytest.skip()", "raise KeyError"], [60, 1, 1])[0]
        code += f"@pytest.fixture(scope={scope!r}, autouse={autouse}, params={params})\n"
        code += f"def {name}({', '.join(receiver + args)}): {body}\n"
        visible[name] = scope
    return code


def generate_test(rng, name, required, visible, receiver):
    args = required + rng.sample(list(visible), rng.randrange(4))
    rng.shuffle(args)
    body = [f"{one}()" for one in required if one.endswith("start_node")]
    body.append("print(' sees', sorted(one.name for one in NODES.glob('m*')))")
    return f"def {name}({', '.join(receiver + args)}): {'; '.join(body)}\n"


def generate_package(seed):
    rng = random.Random(seed)
    node = NODE_FIXTURES[seed % len(NODE_FIXTURES)]
    visible = dict(BUILTINS)
    conftest = generate_fixtures(rng, visible, [])

    module = generate_fixtures(rng, visible, [])
    if rng.random() < 0.5:
        module += "def setup_module(): pass\n"
    if node == "uo2cb_module_node":
        module += "@pytest.fixture(scope='module', autouse=True)\n"
        module += "def shared(): (NODES / 'made_shared').mkdir(exist_ok=True)\n"
    module += generate_test(rng, "test_first", [node], visible, [])
    module += generate_test(rng, "test_without_node", [], visible, [])
    module += UNRELATED_NODE + "    " + generate_test(rng, "test_without_node", ["node"], visible, ["self"])

    members = generate_fixtures(rng, visible, ["self"])
    if rng.random() < 0.5:
        members += "def setup_class(cls): pass\n"
    if rng.random() < 0.5:
        members += f"@pytest.fixture(autouse={rng.random() < 0.5})\n"
        members += f"def {node}(self, {rng.choice(list(visible))}, {node}): return {node}\n"
    for name in "test_second", "test_third":
        members += generate_test(rng, name, [node], visible, ["self"])
    module += "class TestClass:\n" + textwrap.indent(members, "    ")

    single = ONE_TEST_PER_INSTANCE.format(scope=rng.choice(["module", "class"]))
    single += generate_test(rng, "test_member", [node, "member"], BUILTINS, [])

    package = Path(f"suite/seed{seed}")
    package.mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "conftest.py").write_text(HEADER + conftest)
    (package / "test_graph.py").write_text(HEADER + module)
    Path(f"suite/test_seed{seed}.py").write_text(HEADER + single)


def run_suite(wrapper, plugin, nodes):
    Path("suite/conftest.py").write_text(plugin)
    options = "-s -v --setup-show --tb=no -rN --assert=plain --disable-warnings -p no:cacheprovider --basetemp=base"
    command = [*wrapper, sys.executable, "-B", "-m", "pytest", *options.split()]
    env = {**os.environ, "NODES": nodes, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(command, env=env, stdout=subprocess.PIPE, text=True)
    return [*re.sub(r"=+ (.*) in \d.*", r"\1", done.stdout).splitlines(), f"exit status {done.returncode}"]


def main():
    first, count = map(int, sys.argv[1:3])
    for seed in range(first, first + count):
        generate_package(seed)
    Path("pytest.ini").write_text("[pytest]\n")
    Path("nodes").mkdir()

    direct = run_suite([], HEADER + DO_NOTHING_PLUGIN, os.path.abspath("nodes"))
    assert sum("sees ['made_" in line for line in direct) >= count, "\n".join(direct)

    plugin = subprocess.check_output(["uo2cb", "examples", "ci/conftest.py"], text=True)
    inside = run_suite(["uo2cb", "run", *sys.argv[3:], "--"], plugin, "/sys/kernel/config/cluster/c/node")
    if inside != direct:
        sys.exit("\n".join(difflib.unified_diff(direct, inside, "direct", "uo2cb run", n=10, lineterm="")))
    print("both runs:", direct[-2])


if __name__ == "__main__":
    main()
