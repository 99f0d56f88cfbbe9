# Checks the directory config/ in each pull request, and releases it after the merge. See docs/how-to/github-actions.md.
name: regatta

on:
  # Never use pull_request_target: it would give ID tokens to pull requests from forks.
  pull_request:
    branches: [main]
  push:
    branches: [main]
    paths: ['config/**']

permissions:
  contents: read
  id-token: write

# Merges wait for each other, because cancelling a job does not stop its release.
concurrency:
  group: regatta-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  REGATTA_TABLE: flags
  REGATTA_ENDPOINTS: ${{ vars.REGATTA_ENDPOINTS }}
  AUDIENCE: regatta.example.com

jobs:
  apply:
    runs-on: ubuntu-24.04
    # Longer than a whole release.
    timeout-minutes: 180
    defaults:
      run:
        shell: bash
    # Scripts get their input through variables. An expression in a script would run its value as code.
    steps:
      - uses: actions/checkout@v5
        with:
          # The newest commit, so that a late or repeated job cannot release older files.
          ref: ${{ github.ref }}
          persist-credentials: false

      - name: Install regatta
        env:
          ARCHIVE_URL: ${{ vars.REGATTA_ARCHIVE_URL }}
          ARCHIVE_SHA256: ${{ vars.REGATTA_ARCHIVE_SHA256 }}
          CA: ${{ vars.REGATTA_CA }}
        run: |
          mkdir "$RUNNER_TEMP/regatta"
          cd "$RUNNER_TEMP/regatta"
          curl -fsSL --retry 3 --max-time 300 -o regatta.tar.gz "$ARCHIVE_URL"
          sha256sum --check <<< "$ARCHIVE_SHA256  regatta.tar.gz"
          tar -xzf regatta.tar.gz --strip-components 1
          echo "$CA" > ca.crt
          echo "$PWD" >> "$GITHUB_PATH"
          echo "REGATTA_CACERT=$PWD/ca.crt" >> "$GITHUB_ENV"

      - name: Sign in
        run: |
          : "${ACTIONS_ID_TOKEN_REQUEST_URL:?forks get no ID token, so push this change to a branch of the repository}"
          cd "$RUNNER_TEMP"
          umask 077
          renew() {
            curl -fsS --retry 3 --max-time 30 -H "Authorization: Bearer $ACTIONS_ID_TOKEN_REQUEST_TOKEN" \
              "$ACTIONS_ID_TOKEN_REQUEST_URL&audience=$AUDIENCE" | jq -er .value > token.new && mv token.new token
          }
          renew
          # A release outlasts an ID token. The runner stops this loop when the job ends.
          while sleep 60; do renew || true; done > renew.log 2>&1 &
          echo "REGATTA_TOKEN_FILE=$PWD/token" >> "$GITHUB_ENV"

      - name: Check
        if: github.event_name == 'pull_request'
        run: regatta apply config --prune --release --wait --dry-run -o simple

      - name: Release
        if: github.event_name == 'push'
        run: regatta apply config --prune --release --wait --yes -o simple -m "$(git log -1 --format='%h %s' | cut -c -200)"
