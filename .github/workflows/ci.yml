# Runs the checks for every change, and builds the packages for a tag. Both run in Debian 12, whose glibc the packages are for.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.95-bookworm
      # The tests create namespaces and loop devices, and leave orphans.
      options: --privileged --init --ulimit nofile=1048576
      volumes: ["/dev:/dev", "/usr/local/lib/android:/unused"]
    steps:
      - name: Make room for the build
        run: find /unused -mindepth 1 -delete
      - uses: actions/checkout@v5
        with:
          # The number of commits chooses the part of Kafka's tests.
          fetch-depth: 0
          persist-credentials: false
      - name: Install the toolchains
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends adduser iproute2 maven net-tools openjdk-17-jdk-headless procps \
              python3-venv systemd valgrind zstd
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          generate-run-shell: false
      - run: .ci/run

  # Nobody has seen this job run, so its failure does not fail the workflow yet.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    continue-on-error: true
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.95 --profile minimal
      - run: cargo +1.95 build --locked --profile quick --package dohle
      - name: Produce and consume across a failover
        run: |
          PATH=$PWD/target/quick:$PATH
          # shellcheck disable=SC2016
          dohle dev --nodes 3 --topic orders -- sh -ec '
              dohle dev kill 2
              echo tea | dohle kafka-console-producer --bootstrap-server "$KAFKA_BOOTSTRAP_SERVERS" --topic orders
              dohle dev start 2
              dohle kafka-console-consumer --bootstrap-server "$KAFKA_BOOTSTRAP_SERVERS" --topic orders --from-beginning \
                  --max-messages 1 --timeout-ms 60000 | grep -x tea'

  packages:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    needs: checks
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: x86_64, runner: ubuntu-24.04 }
          - { architecture: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 150
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          echo "VERSION=$version" >>"$GITHUB_ENV"
          if [ "$GITHUB_REF_TYPE" = tag ] && [ "$GITHUB_REF_NAME" != "v$version" ]; then
              echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
              exit 1
          fi
      - name: Build and test the packages
        run: |
          docker run --rm --privileged --init --env CI --env ARCHITECTURE --volume "$PWD:/dohle" --workdir /dohle rust:1.95-bookworm sh -ec '
              git config --global --add safe.directory /dohle
              apt-get update -qq
              apt-get install -y -qq --no-install-recommends iproute2 net-tools openjdk-17-jdk-headless procps zstd
              make advisories package test-package ARCH="$ARCHITECTURE"'
          sudo chown "$(id -u)" target/package target/package/SHA256SUMS
      - name: Build and try the image
        working-directory: target/package
        run: |
          docker build --tag "dohle:$VERSION" --file container/Containerfile container
          docker run --detach --name broker "dohle:$VERSION"
          docker exec broker kafka-topics --bootstrap-server localhost:9092 --create --topic orders
          image=dohle-$VERSION-image-$ARCHITECTURE.tar.gz
          docker save "dohle:$VERSION" | gzip >"$image"
          sha256sum "$image" >>SHA256SUMS
        shell: bash
      - uses: actions/upload-artifact@v5
        with:
          name: dohle-${{ matrix.architecture }}
          path: |
            target/package/dohle*
            target/package/SHA256SUMS
          if-no-files-found: error
