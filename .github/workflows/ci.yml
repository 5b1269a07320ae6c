# One job for each test tier (see docs/testing.md), plus the static checks. GitHub sets CI=true, so a test whose
# precondition is missing fails instead of being skipped.
name: ci
on: [push, pull_request]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0

jobs:
  lints:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: cargo fmt --all --check
      - run: .ci/check-dependencies
      - run: cargo clippy --locked --workspace --all-targets -- -D warnings
      - run: cargo doc --locked --workspace --no-deps --document-private-items
        env:
          RUSTDOCFLAGS: -D warnings
      - run: .ci/lint-scripts

  default-tier:
    name: default tier
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: sudo apt-get update && sudo apt-get install --yes fuse3
      - name: Allow unprivileged user namespaces
        # Ubuntu 24.04 restricts them, and labs and `uo2cb run` need them.
        run: sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: tests/as-user

  # These tiers need root on Debian 12. tests/run installs their packages.
  root-tiers:
    name: ${{ matrix.tier }} tier
    runs-on: ubuntu-latest
    timeout-minutes: 45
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
      - uses: actions/checkout@v4
      - name: Let root use git in the checkout, which belongs to the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Allow unprivileged user namespaces
        # The container shares the kernel of the Ubuntu host, and some tests switch to an ordinary user.
        run: |
          setting=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
          if [ -e "$setting" ]; then echo 0 >"$setting"; fi
      - run: cargo fetch --locked
      - run: tests/run ${{ matrix.tier }}

  oldest-rust:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install --profile minimal "$version"
          cargo "+$version" check --locked --workspace

  dependencies:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
