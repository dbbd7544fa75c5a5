name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The parts of "make nightly" run as separate jobs, to stay within the time limit of a job.
  targets:
    runs-on: ubuntu-24.04
    outputs:
      list: ${{ steps.list.outputs.list }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "list=$(make --silent nightly-parts | jq -cR 'split(" ")')" >>"$GITHUB_OUTPUT"

  test:
    needs: targets
    runs-on: ubuntu-24.04
    timeout-minutes: 90 # includes the builds, because the caches are empty
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(needs.targets.outputs.list) }}
    container:
      image: golang:1.26-bookworm
      options: --privileged --cgroupns=host --init # see gate.yml
      volumes:
        - /tmp
        - /var/lib/skein-lab
        - /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: mkdir .cache # in the workspace, from which the logs are uploaded
      - uses: mamba-org/setup-micromamba@v2
      # The make targets install no package that brings a service. This container is disposable.
      - if: startsWith(matrix.target, 'lab-other') || matrix.target == 'browser-test'
        run: apt-get update && apt-get install -y --no-install-recommends chromium npm
      - if: startsWith(matrix.target, 'vagrant')
        run: apt-get update && apt-get install -y --no-install-recommends vagrant vagrant-libvirt libvirt-daemon-system
      - run: make nightly PARTS="$TARGET"
        env:
          TARGET: ${{ matrix.target }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: |
            .cache/results
            .cache/sim
            **/testdata/fuzz
          include-hidden-files: true
          if-no-files-found: ignore
