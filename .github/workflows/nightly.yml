name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      parts: ${{ steps.names.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: names
        run: echo "parts=$(scripts/testlong.sh names | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  # Some parts install Debian packages and boot containers, so they need root on Debian.
  run:
    name: ${{ matrix.part }}
    needs: list
    runs-on: ubuntu-latest
    timeout-minutes: 360
    container:
      image: debian:bookworm
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    steps:
      - run: |
          apt-get update
          apt-get install -y --no-install-recommends btrfs-progs iproute2 nftables bzip2 ca-certificates curl git libatomic1 make
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests build earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - uses: mamba-org/setup-micromamba@v2 # installs MinIO
      - if: matrix.part == 'emulators' # Azurite needs Node.js, which needs libatomic1
        uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: |
          curl -fsSL https://github.com/thanos-io/thanos/releases/download/v0.42.4/thanos-0.42.4.linux-amd64.tar.gz | tar -xz -C "$RUNNER_TEMP"
          echo "$RUNNER_TEMP/thanos-0.42.4.linux-amd64" >>"$GITHUB_PATH"
      # Each night tries new seeds. FULL gives the scenarios of heal long faults, both cluster sizes and further seeds.
      - run: make test-long ONLY=${{ matrix.part }} FULL=1 SEED=$((GITHUB_RUN_NUMBER * 10))
      - if: failure() && matrix.part == 'fuzz'
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz"
