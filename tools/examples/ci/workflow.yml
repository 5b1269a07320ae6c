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
      - name: Install uo2cb
        run: |
          sudo apt-get update
          sudo apt-get install --yes fuse3 python3-pytest
          cargo install --locked --path uo2cb/tools
      - name: Allow unprivileged user namespaces
        # Ubuntu 24.04 restricts them, and labs need them. Earlier releases lack this sysctl, hence --ignore.
        run: sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Run the stack check
        # Replace the example with your own stack.
        run: uo2cb lab check --junit stack.xml -- uo2cb/tools/examples/stack.py
      - name: Test with a shell job
        run: uo2cb/tools/examples/ci/job.sh
      - name: Test through the control socket
        run: python3 uo2cb/tools/examples/ci/test_stack.py
      - name: Test the stack in a lab
        run: /usr/bin/python3 -m pytest uo2cb/tools/examples/ci/test_lab.py
      - name: Upload logs and timelines
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: uo2cb
          path: |
            check
            stack.xml
            uo2cb.log
