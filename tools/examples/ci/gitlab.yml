# GitLab CI job that checks a cluster stack. Save it as .gitlab-ci.yml in a project that has uo2cb as a submodule.
stack:
  # Lab nodes need their own mounts and network namespaces, so the container must be privileged. This tag selects
  # a GitLab-hosted runner that allows that. On a self-hosted runner, set `privileged = true` in config.toml.
  tags: [saas-linux-small-amd64]
  image: rust:1-bookworm
  variables:
    GIT_SUBMODULE_STRATEGY: recursive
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
    # Replace the example with your own stack.
    - uo2cb lab check --junit stack.xml -- uo2cb/tools/examples/stack.py
    - python3 -m pytest uo2cb/tools/examples/ci/test_tool.py
  artifacts:
    when: always
    paths: [check, stack.xml]
    reports:
      junit: stack.xml
