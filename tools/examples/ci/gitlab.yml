# GitLab CI job that checks a cluster stack. Save it as .gitlab-ci.yml in a project that has uo2cb as a submodule.
stack:
  image: rust:1-bookworm
  variables:
    GIT_SUBMODULE_STRATEGY: recursive
    # The container need not be privileged. Without /dev/fuse or namespaces, uo2cb then traces its commands.
    UO2CB_FALLBACK: allow
  cache:
    key: uo2cb
    paths: [.uo2cb-wheels]
    when: always
  before_script:
    - apt-get update
    - apt-get install --yes fuse3 python3-venv
    - python3 -m venv /opt/venv
    - . /opt/venv/bin/activate
    # Compile uo2cb only if the cache has no wheel of this commit.
    - wheels=.uo2cb-wheels/$(git -C uo2cb rev-parse HEAD)
    - ls "$wheels"/*.whl || { rm -rf .uo2cb-wheels && pip wheel --no-deps --wheel-dir "$wheels" ./uo2cb/tools; }
    - pip install "$wheels"/*.whl
  script:
    # Replace the example with your own stack. Network faults are available only on a privileged runner.
    - uo2cb lab check --faults available --junit stack.xml -- uo2cb/tools/examples/stack.py
    # The deselected test needs a privileged runner too.
    - python3 -m pytest -k "not loads_the_modules" uo2cb/tools/examples/ci/test_tool.py
  artifacts:
    when: always
    paths: [check, stack.xml]
    reports:
      junit: stack.xml
