# Runs the gate for each change, and all of `.ci/run --all` once a week or on request.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    strategy:
      fail-fast: false
      matrix:
        include:
          - {sections: quick check speed}
          - {sections: gate}
    uses: ./.github/workflows/sections.yml
    with:
      arguments: ${{ matrix.sections }}
      minutes: 90

  # On Apple silicon. The runner has no docker, so this job does not use .ci/run.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python3 tests/programs/first_steps.py
      - run: make test demo

  # Several jobs, because GitHub ends a job after six hours.
  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        include:
          - {minutes: 150, sections: quick check speed gate}
          - {minutes: 180, sections: release}
          - {minutes: 180, sections: clients}
          - {minutes: 180, sections: tools benchmarks}
          - {minutes: 120, sections: bare lowest newest}
          - {minutes: 150, sections: simulation canaries}
          - {minutes: 90, sections: kubernetes}
          - {minutes: 360, sections: soak}
    uses: ./.github/workflows/sections.yml
    with:
      arguments: --all ${{ matrix.sections }}
      minutes: ${{ matrix.minutes }}
