name: Install uo2cb
description: >-
  Installs uo2cb and its pytest plugin on an Ubuntu runner with x86-64 or Arm, into a virtual environment that later steps use. The wheel
  is built from the sources that contain this action, and cached until they change.

outputs:
  wheel:
    description: The path of the installed wheel
    value: ${{ steps.install.outputs.wheel }}

runs:
  using: composite
  steps:
    - name: Prepare the runner
      shell: bash
      run: |
        # Without sudo, uo2cb uses its ptrace fallback.
        if sudo --non-interactive true 2>/dev/null; then
          if ! command -v fusermount3 >/dev/null; then
            sudo apt-get update
            sudo apt-get install --yes fuse3
          fi
          # Ubuntu 24.04 restricts the user namespaces that sandboxes and labs need. Earlier releases lack this sysctl.
          sudo sysctl --ignore --write kernel.apparmor_restrict_unprivileged_userns=0 ||
            echo '::notice::/proc/sys is read-only, so uo2cb may have to use its ptrace fallback'
        fi
        python3 -m venv --system-site-packages "$RUNNER_TEMP/uo2cb/venv"

    - name: Compute the cache key
      id: key
      shell: bash
      # An action from another repository has no .git, so hash the files. The wheel also depends on the runner's glibc.
      run: |
        cd "$GITHUB_ACTION_PATH/../../.."
        sources=$(find Cargo.toml Cargo.lock LICENSE-* ./*.md blockio core docs fusefs tools -type f -not -name '*.pyc' -print0 |
          LC_ALL=C sort -z | xargs -0 sha256sum | sha256sum | cut -d ' ' -f 1)
        echo "key=uo2cb-$(uname -m)-$(getconf GNU_LIBC_VERSION | tr ' ' -)-$sources" >>"$GITHUB_OUTPUT"

    - id: cache
      uses: actions/cache/restore@v5
      with:
        key: ${{ steps.key.outputs.key }}
        path: ${{ runner.temp }}/uo2cb/wheel

    - name: Build the wheel
      if: steps.cache.outputs.cache-hit != 'true'
      shell: bash
      run: |
        cd "$RUNNER_TEMP/uo2cb"
        export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
        venv/bin/python -m pip wheel --no-deps --wheel-dir wheel "$(realpath "$GITHUB_ACTION_PATH/../../../tools")"

    # Save it now. At the end of the job, it would be saved only if the tests pass.
    - if: steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v5
      with:
        key: ${{ steps.key.outputs.key }}
        path: ${{ runner.temp }}/uo2cb/wheel

    - name: Install the wheel
      id: install
      shell: bash
      run: |
        cd "$RUNNER_TEMP/uo2cb"
        wheels=("$PWD"/wheel/*.whl)
        venv/bin/python -m pip install "${wheels[0]}"
        # If the runner's Python already has pytest, its `pytest` program would not find the plugin.
        if [ ! -e venv/bin/pytest ]; then
          version=$(venv/bin/python -c 'import pytest; print(pytest.__version__)')
          venv/bin/python -m pip install --ignore-installed --no-deps "pytest==$version"
        fi
        echo "wheel=${wheels[0]}" >>"$GITHUB_OUTPUT"
        echo "$PWD/venv/bin" >>"$GITHUB_PATH"
