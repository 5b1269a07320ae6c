# GitLab CI job that tests your tool and your cluster stack. Save it as .gitlab-ci.yml, and remove the commands that you
# do not need. See `uo2cb help ci`.
uo2cb:
  image: rust:1-bookworm
  variables:
    # Replace URL and COMMIT, which must be a full hash for pip to cache the build. Or give the URL of a wheel.
    PACKAGE_URL: git+URL@COMMIT#subdirectory=tools
    PIP_CACHE_DIR: $CI_PROJECT_DIR/.cache/pip
    # The container need not be privileged. Without /dev/fuse or namespaces, uo2cb then traces its commands.
    UO2CB_FALLBACK: allow
  cache:
    key: uo2cb
    paths: [.cache/pip]
    when: always
  before_script:
    - apt-get update
    - apt-get install --yes fuse3 python3-venv
    - python3 -m venv /opt/venv
    - . /opt/venv/bin/activate
    # This also installs pytest. Without the package's name, pip would not look in its cache.
    - pip install "uo2cb @ $PACKAGE_URL"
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
