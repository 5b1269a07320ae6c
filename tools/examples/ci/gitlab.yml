# GitLab CI job that tests your tool and your cluster stack. Save it as .gitlab-ci.yml, and remove the commands that you
# do not need. See `uo2cb help ci`.
uo2cb:
  image: rust:1-bookworm
  variables:
    GIT_SUBMODULE_STRATEGY: normal
    # The container need not be privileged. Without /dev/fuse or namespaces, uo2cb then traces its commands.
    UO2CB_FALLBACK: allow
  cache:
    key: uo2cb
    paths: [.cache/uo2cb]
    when: always
  before_script:
    - apt-get update
    - apt-get install --yes fuse3 python3-venv
    - python3 -m venv /opt/venv
    - . /opt/venv/bin/activate
    # .uo2cb is a copy of uo2cb's sources. Its wheel is built only when that copy has changed.
    - wheels=.cache/uo2cb/$(git rev-parse HEAD:.uo2cb)
    - ls "$wheels"/*.whl || pip wheel --no-deps --wheel-dir "$wheels" .uo2cb/tools
    # This also installs pytest.
    - pip install "$wheels"/*.whl
  script:
    - pytest --junitxml=pytest.xml
    - uo2cb fail-each --junit fail-each.xml -- ./my-tool create-cluster
    # Network faults are available only on a privileged runner.
    - uo2cb lab check --faults available --junit stack.xml -- ./my-stack
  artifacts:
    when: always
    paths: [check]
    reports:
      junit: [pytest.xml, fail-each.xml, stack.xml]
