# Runs the checks for every change. For a tag, it then builds the packages, and publishes them and the image. Checks and builds run in
# Debian 12, whose glibc the packages are for.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:

permissions: {}

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    permissions:
      contents: read
    container:
      image: rust:1.95-bookworm
      # The tests create namespaces and loop devices, and leave orphans.
      options: --privileged --init --ulimit nofile=1048576
      # Podman cannot keep its images on the overlay that is this container's root.
      volumes: ["/dev:/dev", "/usr/local/lib/android:/unused", "/tmp"]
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
      - name: Run the checks, and for a tag also those that take turns
        run: .ci/run ${{ github.ref_type == 'tag' && 'all' || '' }}

  # Nobody has seen this job run, so its failure does not fail the workflow yet.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    continue-on-error: true
    permissions:
      contents: read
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
    permissions:
      contents: read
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
              apt-get install -y -qq --no-install-recommends iproute2 maven net-tools openjdk-17-jdk-headless procps zstd
              make advisories package test-package ARCH="$ARCHITECTURE"'
          sudo chown "$(id -u)" target/package target/package/SHA256SUMS
      - name: Build and try the image
        working-directory: target/package
        run: |
          docker build --tag "dohle:$VERSION" --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
              --file container/Containerfile container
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

  # The two jobs that may write check nothing out, so no code of the project or of its dependencies sees their tokens.
  image:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          pattern: dohle-*
      - name: Push one image for both processors
        env:
          REGISTRY: ghcr.io
          TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          image=$REGISTRY/${GITHUB_REPOSITORY,,}
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"

          for architecture in x86_64 aarch64; do
              zcat "dohle-$architecture/dohle-$version-image-$architecture.tar.gz" | docker load
              docker tag "dohle:$version" "$image:$version-$architecture"
              docker push "$image:$version-$architecture"
          done

          tags=(--tag "$image:$version")
          [[ $version == *-* ]] || tags+=(--tag "$image:latest")
          docker buildx imagetools create "${tags[@]}" "$image:$version-x86_64" "$image:$version-aarch64"
        shell: bash

  release:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          pattern: dohle-*
      - name: Collect the packages and their checksums
        run: |
          mkdir release
          cp dohle-x86_64/dohle* release
          cp dohle-aarch64/dohle* release
          # A file that both processors have built passes only if they agree.
          sort dohle-*/SHA256SUMS | uniq | sort --key 2 >release/SHA256SUMS
          cd release
          sha256sum --check --strict SHA256SUMS
        shell: bash
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          notes="[The changelog]($changelog) says what is new. The image is ghcr.io/${GITHUB_REPOSITORY,,}:$version."

          options=(--repo "$GITHUB_REPOSITORY" --verify-tag --title "Dohle $version" --notes "$notes")
          [[ $version != *-* ]] || options+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${options[@]}" release/*
        shell: bash
