# Tests with cutheal on GitHub: copy this file into your project as .github/workflows/network.yml.
name: network
on: [push, pull_request]

permissions:
  contents: read

env:
  # Where cutheal comes from: its repository, at a commit that you have tried. A wheel will do too: ./cutheal-0.16.0-py3-none-any.whl
  CUTHEAL: git+https://github.com/OWNER/cutheal@COMMIT

jobs:
  network:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: pip install "$CUTHEAL" -r requirements.txt
      - run: cutheal toxiproxy install
      # Needed if a test names a version, as in Postgres(version="16"). py-rattler is cutheal's extra `servers`.
      - run: pip install py-rattler
      - uses: actions/cache@v5
        with:
          path: ~/.cache/cutheal/servers
          key: cutheal-servers-${{ runner.arch }}-postgres-16 # change it when your tests name other versions
      # Needed for netns=True and disk=True, because Ubuntu restricts unprivileged user namespaces.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: pytest --cutheal-bundles=failures --junitxml=results.xml
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: results
          path: results.xml
      - uses: actions/upload-artifact@v6
        if: failure()
        with:
          name: failures # open index.html
          # A bundle's directory `private` has what cannot be masked, such as packets and data files.
          path: |
            failures
            !failures/**/private/**
