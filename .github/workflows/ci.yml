# Runs .ci/run as root on Debian 12, where the script installs what the tests need and fails on a skip.
# The nightly run, a manual run and the tag of a release run all steps.
name: ci

on:
  push:
    branches: [main]
    tags: ["**"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    name: .ci/run
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    env:
      ARGUMENTS: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag') && '--all' || '' }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests compare the working tree with the releases
          persist-credentials: false

      - name: Let ordinary users create namespaces, which Ubuntu restricts
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0

      - name: Make room for the servers and the kernel build
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet

      # A job's `container:` would get the runner's Docker socket, and that daemon cannot mount the container's
      # files. Without the socket, .ci/run starts its own daemon. That one needs the runner's cgroups, and a
      # volume for its data in /tmp, because overlay file systems do not nest. The tests need --privileged for
      # namespaces and FUSE. The checkout is copied, because Git refuses a repository of another user.
      - name: Run .ci/run
        run: >-
          docker run --rm --init --privileged --cgroupns=host --shm-size=2g
          --volume /tmp --volume "$GITHUB_WORKSPACE:/checkout:ro"
          python:3.15-bookworm
          sh -c "cp -R /checkout /cutheal-ci && cd /cutheal-ci && exec bash .ci/run $ARGUMENTS"

  macos:
    name: The core on macOS
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"

      - name: Install cutheal and Toxiproxy
        run: tests/run --version

      - name: Run the tests that .ci/run simulates
        run: .venv/bin/python -m tests.macos
