# Everything in `.ci/run full`, in parallel jobs (see docs/dev/testing.md).
name: ci
on:
  push:
    branches: ['**']
  pull_request:
  # release.yml calls this workflow for a tag.
  workflow_call:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0

jobs:
  lints:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - name: Select the Rust version, because each release adds lints
        run: |
          rustup toolchain install --profile minimal --component clippy,rustfmt --no-self-update 1.95
          rustup default 1.95
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      - uses: Swatinem/rust-cache@v2
      - run: .ci/lint

  default-tier:
    name: default tier on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - run: sudo apt-get update && sudo apt-get install --yes fuse3
      - name: Allow unprivileged user namespaces
        # Ubuntu 24.04 restricts them, and labs and `uo2cb run` need them.
        run: sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
      - uses: Swatinem/rust-cache@v2
      - run: cargo fetch --locked
      # Only root can run the restricted passes.
      - run: sudo env PATH="$PATH" HOME="$HOME" tests/scripts/as-user

  # These tiers need root on Debian 12. tests/run installs their packages.
  root-tiers:
    name: ${{ matrix.tier }} tier
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    strategy:
      fail-fast: false
      matrix:
        tier: [host, cluster, vm]
    container:
      image: rust:1-bookworm
      # --privileged: for FUSE, loop devices and namespaces. --init: reaps the daemons that tests leave as orphans.
      # --volume: the container's root is an overlay, which cannot hold the upper layer of the overlays that tests mount.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
      - name: Let root use git in the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Allow unprivileged user namespaces
        # The container shares the kernel of the Ubuntu host, and some tests switch to an ordinary user.
        run: |
          setting=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          if [ -e "$setting" ]; then echo 0 >"$setting"; fi
      - uses: taiki-e/install-action@v2
        with:
          tool: nextest
      - uses: Swatinem/rust-cache@v2
      - run: cargo fetch --locked
      - run: tests/run ${{ matrix.tier }}
