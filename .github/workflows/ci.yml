# .ci/run with the real TLC. This workflow has not run at GitHub; `tests/run long workflows` checks this file.
name: ci

on:
  push:
  pull_request:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run needs root, Debian 12's packages and Node.js 26.
    container:
      image: node:26-bookworm
      # Tests mount disks and trace processes. --init reaps the processes whose parents they have killed.
      options: --privileged --init
      # A new loop device appears only in the host's /dev.
      volumes:
        - /dev:/dev
    env:
      # tla/check then fails if it cannot download TLC, and does not use the fallback checker.
      CHECKER: tlc
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 11.0.x
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 17
      # For the linters.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: chaos
          path: chaos-report
