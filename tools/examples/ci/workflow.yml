# GitHub Actions workflow that tests a cluster stack. Save it as .github/workflows/stack.yml in a project that has
# uo2cb as a submodule.
name: stack
on: [push, pull_request]

jobs:
  cluster:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
        with:
          submodules: true
      - name: Install uo2cb and pytest
        # Only the first run compiles uo2cb. Later runs take it from the cache.
        uses: ./uo2cb/.github/actions/install
      - name: Run the stack check
        # Replace the example with your own stack.
        run: uo2cb lab check --faults available --junit stack.xml -- uo2cb/tools/examples/stack.py
      - name: Test with a shell job
        run: uo2cb/tools/examples/ci/job.sh
      - name: Test through the control socket
        run: python3 uo2cb/tools/examples/ci/test_stack.py
      - name: Test the stack in a lab
        run: python3 -m pytest uo2cb/tools/examples/ci/test_lab.py
      - name: Test a tool and its error paths
        run: python3 -m pytest uo2cb/tools/examples/ci/test_tool.py
      - name: Upload logs and timelines
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: uo2cb
          path: |
            check
            stack.xml
            uo2cb.log
