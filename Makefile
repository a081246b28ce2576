# The commands of this project. `make help` lists them.

# Build products go to ./target, unless the environment sets CARGO_TARGET_DIR. With DOHLE_SHARED_CACHE=1, all checkouts share one
# folder, and reuse each other's compiled crates if the sources are equal. That needs Linux with GNU's tools.
ifeq ($(DOHLE_SHARED_CACHE),1)
XDG_CACHE_HOME ?= $(HOME)/.cache
export CARGO_TARGET_DIR ?= $(XDG_CACHE_HOME)/dohle/target
export RUSTC_WRAPPER ?= $(CURDIR)/scripts/compiler-cache
else ifeq ($(filter-out 0,$(DOHLE_SHARED_CACHE)),)
export CARGO_TARGET_DIR ?= $(CURDIR)/target
else
$(error DOHLE_SHARED_CACHE must be 0 or 1)
endif
# The compiler flags are in .cargo/config.toml. Flags in the environment would replace them.
unexport RUSTFLAGS

# scripts/rocksdb compiles RocksDB, once for the packages and once for everything else, unless the environment names another library.
ifeq ($(shell uname -s)$(subst $(CARGO_TARGET_DIR)/rocksdb,,$(ROCKSDB_LIB_DIR:%-quick=%)),Linux)
ROCKSDB := $(CARGO_TARGET_DIR)/rocksdb
export ROCKSDB_LIB_DIR := $(ROCKSDB)-quick
export ROCKSDB_STATIC := 1
endif

# The processor for `make build`, `make package` and `make test-package`. Debian 12 can build for aarch64 on any machine.
ARCH := $(shell uname -m)
ifeq ($(ARCH),$(shell uname -m))
PRODUCTS := $(CARGO_TARGET_DIR)
PACKAGES := $(CARGO_TARGET_DIR)/package
CROSS :=
else ifeq ($(ARCH),aarch64)
PRODUCTS := $(CARGO_TARGET_DIR)/aarch64-unknown-linux-gnu
PACKAGES := $(CARGO_TARGET_DIR)/package-aarch64
CROSS := scripts/cross
else
$(error ARCH must be aarch64, or that of this machine)
endif

# The broker that `make run` starts, and that all tests use except those of a short `make test`.
DOHLE := $(CARGO_TARGET_DIR)/quick/dohle
# Cargo enables the features of dependencies that the selected packages ask for, so all builds of these two programs select both.
BUILD := cargo build --profile quick --locked --package dohle --package dohle-bench
# Together with their dependencies, these are nearly all crates of the broker that can be compiled without RocksDB.
LIBRARIES := --lib $(addprefix --package dohle-,broker certificates console offline-tools schema-registry tools)
# The broker of the packages, which takes longer to build because it is optimised across crates.
DIST := $(PRODUCTS)/dist/dohle
# Builds the programs that come with the integration tests. Asking for a small test gives their dependencies the features that they have
# in `make test`, so that nothing is compiled twice.
BUILD_FOR_TESTS := CARGO_INCREMENTAL=$${CARGO_INCREMENTAL:-0} cargo test --locked --workspace --no-run --test version
BENCH := $(CARGO_TARGET_DIR)/quick/dohle-bench
BENCH_OUT := $(CARGO_TARGET_DIR)/bench
# Arguments for the broker: make run ARGS="--listen 0.0.0.0:9092"
ARGS ?=
# `make test` runs only tests whose name contains this.
FILTER ?=
# The client families of `make test`: names with commas, or `all`. Without it, librdkafka and the newest Java client play, or
# all families in CI and with a FILTER.
FAMILIES ?=
# With LONG=1, `make test` includes the long tests (CONTRIBUTING.md). So it does in CI, with FAMILIES=all and with a FILTER.
LONG ?=
ifneq ($(filter verify,$(MAKECMDGOALS)),)
override LONG = 1
endif
SELECTION = $(if $(FAMILIES),DOHLE_FAMILIES='$(FAMILIES)') $(if $(LONG),DOHLE_LONG_TESTS='$(LONG)')
# Options of `make simulate` and `make simulate-*`: the number of seeds and the first of them, or the only one. For
# `make upgrade` and `make test-image-upgrade`, FROM is the earlier build: the path of a binary, or a commit.
SEEDS ?= 100
FROM ?=
SEED ?=
# A file with a scenario for `make simulate`.
PLAN ?=
# Options of `make conformance`: the broker to test (dohle or kafka), a module, and patterns for classes and methods. ARGS may
# contain other options of scripts/conformance.
PEER ?=
MODULE ?=
CLASS ?=
METHOD ?=
# The part of the passing tests that `make conformance-slice` runs, and for how long. Successive numbers spread evenly.
# MINUTES is also the length of `make soak`.
TURN ?= $(shell git rev-list --count HEAD)
MINUTES ?= 10

.DEFAULT_GOAL := help
# Both `setup` and `quick` may compile RocksDB.
.NOTPARALLEL:
.PHONY: help prerequisites setup setup-clients build quick run cluster compile-release compile-tests test test-checked simulate simulate-quorum simulate-tiering simulate-mirroring lint verify fix conformance conformance-slice ledger \
	differential failover upgrade chart kubernetes endurance scale bench bench-quick bench-report figures console-figures package

# The headings of `make help`, in their order. The comment of each target begins with one of them.
HELP_GROUPS := "Every day" "Building" "More tests" "Simulations" "Clusters under load" "Comparisons with Kafka and Confluent" "Measurements"

help: ## Building: Show this list
	@scripts/help Makefile $(HELP_GROUPS)

prerequisites:
	@scripts/setup
ifneq ($(filter %/scripts/compiler-cache,$(RUSTC_WRAPPER)),)
	@scripts/compiler-cache --distrust "$(CARGO_TARGET_DIR)" dohle $(notdir $(wildcard stand-ins/*))
endif

setup: prerequisites ## Building: Check what a build requires, install missing packages if possible, and compile RocksDB
	$(if $(ROCKSDB),@scripts/rocksdb "$(ROCKSDB)-quick" g)

setup-clients: setup
	@scripts/setup clients

build: prerequisites ## Building: Build the broker as packages contain it, with link-time optimisation
	$(if $(CROSS),@scripts/setup aarch64)
	$(if $(ROCKSDB),@$(CROSS) scripts/rocksdb "$(PRODUCTS)/rocksdb" 1)
	$(if $(ROCKSDB),ROCKSDB_LIB_DIR="$(PRODUCTS)/rocksdb") $(CROSS) scripts/build

quick: prerequisites ## Building: Build the broker of `make run` without starting it
	$(if $(ROCKSDB),@scripts/rocksdb "$(ROCKSDB)-quick" g $(BUILD) $(LIBRARIES))
	$(BUILD) --bin dohle

run: quick ## Every day: Start a broker on localhost:9092 with its data in ./data
	exec "$(DOHLE)" server $(ARGS)

package: build ## Building: Build a Debian package, a tarball, the packages for tests and the context of a container image (ARCH=aarch64 for ARM)
	@scripts/package "$(DIST)" "$(PACKAGES)"

.PHONY: test-package
test-package: setup-clients build ## More tests: Test the binary of the packages with the quick start, checksums, codecs and TLS (ARCH=aarch64 under QEMU)
	scripts/test-package "$(DIST)" $(CROSS)

.PHONY: test-image test-image-upgrade
test-image: $(if $(DOHLE_BIN),,quick) ## More tests: Run the image in Podman, with Compose and Testcontainers, as root (FILTER=name)
	@scripts/setup containers || echo "The test says whether an engine can run without that." >&2
	scripts/test-image "$${DOHLE_BIN:-$(DOHLE)}" $(if $(FILTER),-k '$(FILTER)')

test-image-upgrade: setup-clients ## More tests: Upgrade the manual's Compose files from the previous release, which it builds once (or FROM=path-or-commit)
	$(BUILD_FOR_TESTS)
	earlier=$$(CARGO_MANIFEST_DIR="$(CURDIR)/integration-tests" "$(CARGO_TARGET_DIR)/debug/failover" earlier-build $(if $(FROM),'$(FROM)')) && \
		DOHLE_EARLIER_BIN=$$earlier $(MAKE) test-image FILTER=upgrade

cluster: quick ## Every day: Start three brokers on localhost:9092, 9192 and 9292, with their data in ./data/cluster
	@exec scripts/cluster "$(DOHLE)" $(ARGS)

# The last crates of the broker leave a core idle, which compiles the benchmark.
compile-release: setup
	$(BUILD) --bin dohle --bin dohle-bench

compile-tests: setup-clients
	scripts/test --no-run

test: setup-clients ## Every day: Run the tests, with librdkafka and the newest Java client (LONG=1 adds the long tests, FAMILIES=all also the other clients; FILTER=name)
	@$(SELECTION) scripts/test --is-short $(FILTER) || $(MAKE) --no-print-directory quick
	$(SELECTION) scripts/test $(FILTER)

test-checked: setup-clients ## More tests: Run the tests with a broker and tools that check for overflows and debug assertions (FILTER, LONG, FAMILIES)
	DOHLE_BIN="$(CARGO_TARGET_DIR)/debug/dohle" $(SELECTION) scripts/test $(FILTER)

.PHONY: test-portable check-macos
test-portable: setup-clients quick ## More tests: Run the suite with the fallbacks that other systems use for the calls of Linux (FILTER)
	DOHLE_PORTABLE=1 DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" $(SELECTION) scripts/test $(FILTER)

check-macos: prerequisites ## Building: Check on Linux that the binary compiles for macOS on Apple silicon (needs micromamba)
	scripts/check-macos

SIMULATE = PLAN="$(abspath $(PLAN))" SEED=$(SEED) SEEDS=$(SEEDS) FROM=$(FROM) cargo test --locked --config profile.dev.opt-level=1 \
	--workspace --test cluster -- --ignored --nocapture --exact

simulate: setup ## Simulations: Simulate clusters under random faults (SEEDS=500 runs so many; SEED=17 runs one; PLAN=file a scenario; SECURED=1 secures all clusters, not only those of odd seeds; DOHLE_LOG=info prints logs)
	$(SIMULATE) chaos::simulate

simulate-quorum: setup ## Simulations: Simulate controllers under random faults, 80 ms a seed (SEEDS, SEED)
	SEED=$(SEED) SEEDS=$(SEEDS) FROM=$(FROM) cargo test --locked --workspace --lib -- \
		--ignored --exact tests::chaos::simulate_quorum --nocapture

simulate-tiering: setup ## Simulations: The same as simulate, with cheaper scenarios that all have a bucket
	$(SIMULATE) chaos::simulate_tiering

simulate-mirroring: setup ## Simulations: The same as simulate, with cheaper scenarios that all have a mirror
	$(SIMULATE) chaos::simulate_mirroring

.PHONY: simulate-damage
simulate-damage: setup ## Simulations: The same as simulate, with cheaper scenarios that all damage replicas
	$(SIMULATE) chaos::simulate_damage

.PHONY: simulate-power-cuts
simulate-power-cuts: setup ## Simulations: The same as simulate, with power cuts of all nodes, which do not sync in every seventh seed
	$(SIMULATE) chaos::simulate_power_cuts

.PHONY: schema-judges
schema-judges: setup ## Comparisons with Kafka and Confluent: Compare our Avro with Confluent's classes, and our Protobuf with protoc (needs Java, Maven and Python)
	cargo test --locked --workspace --test avro_judge --test protobuf_judge -- --ignored

.PHONY: equal-meaning
equal-meaning: setup ## Comparisons with Kafka and Confluent: Administer Kafka 3.9, 4.3 and 4.4 at random, and compare our metadata with their checkpoints (SEED)
	SEED=$(or $(SEED),0) cargo test --locked --workspace --test equal_meaning -- --ignored

lint: lint-code rustdoc ## Every day: Check formatting, lints, types, documentation, and the licences, sources and duplicates of dependencies

.PHONY: lint-code rustdoc
lint-code: setup-clients
	cargo fmt --all --check
	scripts/cargo-program cargo-deny --locked check licenses sources bans
	cargo clippy --locked --workspace --all-targets -- --deny warnings
	@scripts/setup linters
	scripts/lint

rustdoc: setup-clients
	RUSTDOC="$(CURDIR)/scripts/rustdoc" RUSTDOCFLAGS="--deny warnings" \
		cargo doc --locked --workspace --no-deps --document-private-items

.PHONY: book
book: ## Building: Build the manual as a book with search, and check its links
	scripts/cargo-program mdbook build --dest-dir "$(CARGO_TARGET_DIR)/book"
	scripts/book check "$(CARGO_TARGET_DIR)/book"
	@echo "Open $(CARGO_TARGET_DIR)/book/index.html"

.PHONY: advisories
advisories: ## More tests: Look up the dependencies in RustSec's database of vulnerabilities, which needs the network
	scripts/cargo-program cargo-deny --locked check advisories

verify: lint test ## Every day: Run lint, and test with the long tests, which every change must pass

.PHONY: ci
ci: ## More tests: Run all checks of CI, also those that take turns there (needs root, and all toolchains)
	.ci/run all

fix: setup-clients ## Every day: Format the code, and apply automatic fixes of the linter
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

conformance: $(if $(DOHLE_BIN)$(filter kafka,$(PEER)),,quick) ## Comparisons with Kafka and Confluent: Run Kafka's own tests (filters: MODULE, CLASS, METHOD; PEER=kafka tests an Apache Kafka)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" scripts/conformance run $(if $(PEER),--peer $(PEER)) $(if $(MODULE),--module $(MODULE)) \
		$(if $(CLASS),--class '$(CLASS)') $(if $(METHOD),--method '$(METHOD)') $(ARGS)

conformance-slice: $(if $(DOHLE_BIN),,quick) ## Comparisons with Kafka and Confluent: Run a part of Kafka's own tests that are recorded as passing (MINUTES, TURN)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" scripts/conformance slice --turn $(TURN) --minutes $(MINUTES)

ledger: ## Comparisons with Kafka and Confluent: Generate docs/compatibility.md
	scripts/conformance ledger

differential: setup-clients quick ## Comparisons with Kafka and Confluent: Compare all answers with those of an Apache Kafka (ARGS="--newest", "--api Fetch", "--verbose", ...)
	$(BUILD_FOR_TESTS)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" CARGO_MANIFEST_DIR="$(CURDIR)/integration-tests" \
		"$(CARGO_TARGET_DIR)/debug/differential" $(ARGS)

failover: setup-clients quick ## Clusters under load: Measure how long partitions are without service when a broker dies (ARGS="--kinds kill --rounds 20", see --help)
	$(BUILD_FOR_TESTS)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" CARGO_MANIFEST_DIR="$(CURDIR)/integration-tests" \
		"$(CARGO_TARGET_DIR)/debug/failover" --out "$(CARGO_TARGET_DIR)/failover" $(ARGS)

upgrade: setup-clients quick ## Clusters under load: Upgrade a cluster node by node from the previous release (or FROM=path-or-commit) under load, and back (ARGS="--rounds 3")
	$(BUILD_FOR_TESTS)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" CARGO_MANIFEST_DIR="$(CURDIR)/integration-tests" \
		"$(CARGO_TARGET_DIR)/debug/failover" upgrade $(if $(FROM),--from '$(FROM)') --out "$(CARGO_TARGET_DIR)/upgrade" $(ARGS)

.PHONY: soak
soak: setup-clients $(if $(DOHLE_BIN),,quick) ## Clusters under load: Run everything at once under random faults, and look for losses and growth (MINUTES, SEED, FROM=another build, ARGS=--help)
	@scripts/setup soak || echo "The soak says what it leaves out." >&2
	$(BUILD_FOR_TESTS)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" CARGO_MANIFEST_DIR="$(CURDIR)/integration-tests" \
		"$(CARGO_TARGET_DIR)/debug/soak" --minutes $(MINUTES) $(if $(SEED),--seed $(SEED)) $(if $(FROM),--from '$(FROM)') \
		--out "$(CARGO_TARGET_DIR)/soak" $(ARGS)

.PHONY: journeys
journeys: setup-clients quick ## Comparisons with Kafka and Confluent: Replace running Kafkas of 3.9 to 4.4 node by node under load, and go back (FILTER=kafka_3_9 selects by the start of the name)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" scripts/test journeys::$(FILTER) --include-ignored --test-threads 1

.PHONY: mirrors
mirrors: setup-clients quick ## Comparisons with Kafka and Confluent: Mirror running Kafkas of 2.3 to 4.4 under load, and 5,000 partitions (FILTER=kafka_2_3 selects by the start of the name)
	DOHLE_BIN="$${DOHLE_BIN:-$(DOHLE)}" scripts/test mirrors::$(FILTER) --include-ignored --test-threads 1

chart: ## More tests: Lint the Helm chart, and install its examples into a Kubernetes API server (`scripts/kubernetes setup` gets the programs)
	scripts/kubernetes chart

kubernetes: quick ## More tests: Install, roll, grow and shrink the Helm chart's cluster under load, as root (ARGS="kill grow", see --help)
	scripts/package "$${DOHLE_BIN:-$(DOHLE)}" "$(CARGO_TARGET_DIR)/kubernetes" container >/dev/null
	scripts/kubernetes cluster "$(CARGO_TARGET_DIR)/kubernetes/container/root" $(ARGS)

endurance: quick ## Clusters under load: Commit 100 million offsets and compact 10 million keys; continues an interrupted run (ARGS="--keys ...")
	$(BUILD) --bin dohle-bench
	"$(BENCH)" endurance --dohle "$(DOHLE)" --data "$(CARGO_TARGET_DIR)/endurance" $(ARGS)

scale: quick ## Measurements: Measure the metadata of 100 brokers and a million partitions (ARGS="--partitions 100000", see --help)
	$(BUILD) --bin dohle-scale
	"$(CARGO_TARGET_DIR)/quick/dohle-scale" --dohle "$(DOHLE)" $(ARGS)

# The load generator and the floor are fully optimised here, like the broker.
bench: build ## Measurements: Benchmark Dohle, Apache Kafka and the floor (ARGS="--part clients" or "--rows 1-7 --without-kafka", see --help)
	@scripts/setup clients
	cargo build --release --locked --bin dohle-bench --bin dohle-bench-librdkafka --features dohle-bench/librdkafka
	"$(CARGO_TARGET_DIR)/release/dohle-bench" run --dohle "$(DIST)" --out "$(BENCH_OUT)" $(ARGS)

bench-quick: quick ## Measurements: Check the ratios to the floor with seven rows, in three minutes
	$(BUILD) --bin dohle-bench
	"$(BENCH)" run --dohle "$(DOHLE)" --out "$(BENCH_OUT)-quick" --quick $(ARGS)

bench-report: ## Measurements: Generate docs/benchmarks.md, its charts and the table of the README from the last `make bench` (ARGS="--add FILE" adds rows of another run)
	"$(BENCH)" report --results "$(BENCH_OUT)/results.json" --docs docs --readme README.md $(ARGS)

.PHONY: memory-limit
memory-limit: quick ## More tests: Overload nodes in cgroups of 256 MiB, as root (ARGS="producers --seconds 60", see --help)
	scripts/memory-limit --dohle "$${DOHLE_BIN:-$(DOHLE)}" $(ARGS)

.PHONY: hot-functions
hot-functions: quick ## Measurements: Generate the list of functions that the linker puts together, with valgrind (ARGS=--check tests the list)
	scripts/hot-functions "$(DOHLE)" $(ARGS)

figures: quick ## Measurements: Measure startup time, and memory and CPU when idle (PEER="command" adds another broker)
	scripts/figures --dohle "$(DOHLE)" $(if $(PEER),--peer "$(PEER)")

console-figures: quick ## Measurements: Measure the console's pages in a large cluster, and its cost while unused (ARGS="--topics 100 --groups 100")
	scripts/console-figures --dohle "$(DOHLE)" $(ARGS)
