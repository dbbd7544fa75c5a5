name: Gate

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: golang:1.26-bookworm
      # The tests create namespaces, cgroups and overlay mounts. Overlay mounts need a /tmp that
      # is not on the container's own overlay file system.
      options: --privileged --cgroupns=host --init
      volumes:
        - /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # compatibility checks need the commits of earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/cache@v4
        with:
          path: |
            /go/pkg/mod
            /root/.cache/go-build
          key: go-${{ hashFiles('go.sum', 'go.tool.sum') }}
          restore-keys: go-
      - run: bash .ci/run
