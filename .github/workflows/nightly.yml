# All of `make nightly` takes longer than a hosted job may run, so each part is a job.
# The parts that need Debian as the host, or guests, are left to a machine of your own.
name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        target: [vulncheck, sim, chaos, chaos-load, nightly-tests, test-upgrade, oracle, conformance, gateway]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the compatibility tests read released commits
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: sudo env "PATH=$PATH" CI=1 make ${{ matrix.target }}
