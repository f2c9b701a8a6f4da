# Runs one job for each stage in the given groups. lab/ci/stages.go is the table of stages.
name: stages

on:
  workflow_call:
    inputs:
      groups:
        description: The groups of stages to run, separated by spaces.
        required: true
        type: string

permissions:
  contents: read

jobs:
  table:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      stages: ${{ steps.read.outputs.stages }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false
      - id: read
        env:
          STAGE_GROUPS: ${{ inputs.groups }}
        run: |
          read -ra groups <<<"$STAGE_GROUPS"
          stages=$(.ci/checks matrix "${groups[@]}")
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: table
    runs-on: ubuntu-24.04
    # Each stage has a tighter limit of its own.
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.table.outputs.stages) }}
    # The stages install Debian's packages. Some need root, FUSE, loop devices and namespaces.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
      volumes:
        - /dev:/dev
    env:
      LIMITS: 2
    steps:
      - uses: actions/checkout@v4
        with:
          # Several stages build the earlier releases.
          fetch-depth: 0
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$PWD"
          .ci/debian bzip2 xz-utils
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/go-build
            ~/.cache/btrlog
            /go/pkg/mod
          key: go-${{ matrix.stage }}-${{ hashFiles('**/go.sum') }}
      - name: Run the stage
        env:
          STAGE: ${{ matrix.stage }}
        run: .ci/checks run "$STAGE"
