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
      # is not on the container's own overlay file system. The labs are faster on a volume too.
      # Only the host's /dev shows the loop devices that are created after the container started.
      options: --privileged --cgroupns=host --init
      volumes:
        - /tmp
        - /var/lib/skein-lab
        - /dev:/dev
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # compatibility checks need the commits of earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The home directory of a job in a container is not the image's, so ask for the paths.
      - id: caches
        run: |
          {
            echo "modules=$(go env GOMODCACHE)"
            echo "build=$(go env GOCACHE)"
            echo "tools=$(bash .ci/cache-dir)"
            echo "lint=$HOME/.cache/golangci-lint"
            echo "go=$(go env GOVERSION)"
          } >>"$GITHUB_OUTPUT"
      - uses: actions/cache@v4
        with:
          path: |
            ${{ steps.caches.outputs.modules }}
            ${{ steps.caches.outputs.build }}
            ${{ steps.caches.outputs.tools }}/tools-*
            ${{ steps.caches.outputs.lint }}
          key: ${{ steps.caches.outputs.go }}-${{ hashFiles('go.sum', 'go.tool.sum') }}
          restore-keys: ${{ steps.caches.outputs.go }}-
      - run: bash .ci/run
