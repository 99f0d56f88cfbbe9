# The README's two commands on every system. `tests/run long workflows` checks this file.
name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, windows-2025, macos-15]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 11.0.x
      - run: dotnet build src/Regatta.Cli -c Release
      - name: Run three sites, kill one and heal it
        timeout-minutes: 5
        run: |
          export PATH="$PWD/src/Regatta.Cli/bin/Release/net11.0:$PATH" REGATTA_TIMEOUT=60s
          regatta dev --sites eu,us,asia > "$RUNNER_TEMP/dev.log" 2>&1 &
          dev=$!
          trap 'cat "$RUNNER_TEMP/dev.log"; kill "$dev"' EXIT
          until grep -qsx ready "$RUNNER_TEMP/dev.log"; do kill -0 "$dev"; sleep 1; done
          regatta kv put --context dev-asia greeting hello
          regatta dev set eu down
          test "$(regatta kv get --context dev-asia greeting)" = hello
          regatta dev set '*' up
          regatta status --wait 60s
      - run: dotnet test
