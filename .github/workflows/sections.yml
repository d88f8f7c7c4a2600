# Prepares a hosted runner, and calls .ci/run, which installs the rest and calls make.
name: Sections

on:
  workflow_call:
    inputs:
      arguments: {type: string, required: true}
      minutes: {type: number, required: true}

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests and the speed gate take released code from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        id: python
        with:
          python-version-file: .python-version
      # The runner's own languages are too old. sudo does not see its Rust, so .ci/run installs that.
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Prepare the runner
        run: |
          # Makes room for the clients and images.
          sudo rm -rf /usr/local/lib/android
          # Ubuntu restricts user namespaces, in which the tests run PostgreSQL.
          sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
          # sudo has its own PATH.
          # shellcheck disable=SC2046
          sudo ln -sf $(command -v go node npm java javac micromamba) /usr/local/bin/
          # git refuses another user's clone, and other users cannot read the runner's home.
          sudo cp -R . /srv/service-registry
      # As root, because the tests make network namespaces, mounts and control groups.
      - name: .ci/run ${{ inputs.arguments }}
        env:
          PYTHON: ${{ steps.python.outputs.python-path }}
          ARGUMENTS: ${{ inputs.arguments }}
        run: |
          read -ra arguments <<< "$ARGUMENTS"
          sudo --set-home env PYTHON="$PYTHON" /srv/service-registry/.ci/run "${arguments[@]}"
