# What takes too long for every push. This workflow has not run at GitHub; `tests/run long workflows` checks this file.
name: nightly

on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

# The long steps have their own time limits, so that the reports are still uploaded after a time-out.
jobs:
  simulator:
    strategy:
      fail-fast: false
      matrix:
        include:
          - mode: safety
            options: --seeds 2000
          - mode: liveness
            options: --liveness --seeds 500
          - mode: traces
            options: --seeds 500 --traces chaos-report/sim/traces
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 11.0.x
      - uses: actions/setup-java@v5
        if: matrix.mode == 'traces'
        with:
          distribution: temurin
          java-version: 17
      - name: Download TLC, by checking one small model
        if: matrix.mode == 'traces'
        run: CHECKER=tlc tla/check old-disks-and-refusals
      - name: Run new seeds
        timeout-minutes: 300
        # Each run has its own 10,000 seeds, above those of the long sets.
        run: |
          mkdir -p chaos-report/sim
          first=$((1000000 + GITHUB_RUN_NUMBER * 10000))
          tests/run sim --seed "$first" ${{ matrix.options }} --progress chaos-report/sim/results.jsonl 2>&1 |
            tee chaos-report/sim/output.txt
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: simulator-${{ matrix.mode }}
          path: chaos-report/sim

  modules:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: List the TLA+ modules that have models
        id: list
        run: |
          names=$(grep -o '^[A-Za-z][^ ]*' tla/models | jq -cRn '[inputs] | unique')
          echo "names=$names" >> "$GITHUB_OUTPUT"

  tlc:
    needs: modules
    strategy:
      fail-fast: false
      matrix:
        module: ${{ fromJSON(needs.modules.outputs.names) }}
    runs-on: ubuntu-24.04
    env:
      CHECKER: tlc
      FAILURES: counterexamples
      MODULE: ${{ matrix.module }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 17
      - name: Check the module's models
        timeout-minutes: 340
        run: tla/check --large "$MODULE" 2>&1 | tee "$MODULE.txt"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: tlc-${{ matrix.module }}
          path: |
            ${{ matrix.module }}.txt
            counterexamples

  proofs:
    runs-on: ubuntu-24.04
    # The proofs were checked on Debian 12. This image has the compiler that the installer needs.
    container:
      image: node:26-bookworm
      options: --init
    env:
      TLAPM: /opt/tlaps/bin/tlapm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install TLAPS
        timeout-minutes: 30
        env:
          URL: https://github.com/tlaplus/tlapm/releases/download/202210041448/tlaps-1.5.0-x86_64-linux-gnu-inst.bin
          # Two other projects pin this value. We have not downloaded the file ourselves.
          SHA256: ebb7a3f271bdb564f74cb0a2767ef7b9ff7045621a9be7c50d363a03c2e6f08a
        run: |
          curl -fsSL --retry 3 -o /tmp/install-tlaps "$URL"
          echo "$SHA256  /tmp/install-tlaps" | sha256sum --check
          chmod +x /tmp/install-tlaps
          /tmp/install-tlaps -d /opt/tlaps
      - name: Check the proofs
        timeout-minutes: 60
        run: |
          tests/scripts/proof-gaps 2>&1 | tee proofs.txt
          tla/prove 2>&1 | tee -a proofs.txt
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: proofs
          path: proofs.txt

  chaos:
    runs-on: ubuntu-24.04
    # The faults need root, loop devices and strace. ci.yml explains this container.
    container:
      image: node:26-bookworm
      options: --privileged --init
      volumes:
        - /dev:/dev
    env:
      REGATTA_TEST_TOXIPROXY: /usr/local/bin/toxiproxy-server
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-dotnet@v5
        with:
          dotnet-version: 11.0.x
      - run: tests/run install
      - name: Download Toxiproxy
        env:
          URL: https://github.com/Shopify/toxiproxy/releases/download/v2.12.0/toxiproxy-server-linux-amd64
          # From Toxiproxy's Homebrew formula. Other projects quote the same value from the release's checksums.txt.
          SHA256: 556d891134a3c582dc1e1a3f7335fd55142e5965769855a00b944e13e48302fc
        run: |
          curl -fsSL --retry 3 -o "$REGATTA_TEST_TOXIPROXY" "$URL"
          echo "$SHA256  $REGATTA_TEST_TOXIPROXY" | sha256sum --check
          chmod +x "$REGATTA_TEST_TOXIPROXY"
      - name: Run chaos with a new seed
        timeout-minutes: 90
        run: tests/run long chaos-toxiproxy
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: chaos
          path: chaos-report
