# GitHub Actions workflow that tests your tool and your cluster stack. Save it as .github/workflows/uo2cb.yml, and
# remove the steps that you do not need. See `uo2cb help ci`.
name: uo2cb
on: [push, pull_request]

jobs:
  test:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
        with:
          submodules: true
      - name: Install uo2cb and pytest
        id: install
        # .uo2cb is a copy of uo2cb's sources. Only the first run compiles it. Later runs take the wheel from the cache.
        uses: ./.uo2cb/.github/actions/install
      - name: Run your tests
        run: pytest --junitxml=pytest.xml
      - name: Test your tool's error paths
        if: ${{ !cancelled() && steps.install.outcome == 'success' }}
        run: uo2cb fail-each --junit fail-each.xml -- ./my-tool create-cluster
      - name: Check your stack
        if: ${{ !cancelled() && steps.install.outcome == 'success' }}
        run: uo2cb lab check --faults available --junit stack.xml -- ./my-stack
      - name: Upload the reports, logs and timelines
        if: always()
        uses: actions/upload-artifact@v6
        with:
          name: uo2cb
          path: |
            check
            pytest.xml
            fail-each.xml
            stack.xml
