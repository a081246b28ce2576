# The commands of this project. `make help` lists them.
#
# Build products are kept in a cache outside the checkout, so that clones share them. The environment may set another
# CARGO_TARGET_DIR.
XDG_CACHE_HOME ?= $(HOME)/.cache
export CARGO_TARGET_DIR ?= $(XDG_CACHE_HOME)/dohle/target
# The compiler flags are in .cargo/config.toml. Flags in the environment would replace them and rebuild RocksDB.
unexport RUSTFLAGS

# RocksDB is compiled once for all profiles (scripts/rocksdb), unless the environment names a library.
ifeq ($(shell uname -s)$(ROCKSDB_LIB_DIR),Linux)
ROCKSDB := $(CARGO_TARGET_DIR)/rocksdb
export ROCKSDB_LIB_DIR := $(ROCKSDB)
export ROCKSDB_STATIC := 1
endif

DOHLE := $(CARGO_TARGET_DIR)/dist/dohle
# Our crates are not optimised in it, so it is ready sooner. Both open the same data.
QUICK := $(CARGO_TARGET_DIR)/release/dohle
BENCH := $(CARGO_TARGET_DIR)/release/dohle-bench
BENCH_OUT := $(CARGO_TARGET_DIR)/bench
# Arguments for the broker: make run ARGS="--listen 0.0.0.0:9092"
ARGS ?=
# `make test` runs only tests whose name contains this.
FILTER ?=
# Options of `make simulate` and `make simulate-quorum`: the number of seeds and the first of them, or the only one. For
# `make upgrade`, FROM is the earlier build: the path of a binary, or a commit.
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
TURN ?= $(shell git rev-list --count HEAD)
MINUTES ?= 10

.DEFAULT_GOAL := help
.PHONY: help setup setup-clients build quick run cluster compile-tests test simulate simulate-quorum lint verify fix conformance conformance-slice ledger \
	differential failover upgrade endurance bench bench-quick bench-report figures package

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## Check what a build requires, install missing packages if possible, and compile RocksDB
	@scripts/setup
	$(if $(ROCKSDB),@scripts/rocksdb $(ROCKSDB))

setup-clients: setup
	@scripts/setup clients

build: setup ## Build the broker
	scripts/build

quick: setup
	cargo build --release --locked --bin dohle

run: quick ## Start a broker on localhost:9092 with its data in ./data
	exec $(QUICK) server $(ARGS)

package: build ## Build a Debian package, a tarball and the context of a container image
	@scripts/package $(DOHLE) $(CARGO_TARGET_DIR)/package

cluster: quick ## Start three brokers on localhost:9092, 9192 and 9292, with their data in ./data/cluster
	@exec scripts/cluster $(QUICK) $(ARGS)

compile-tests: setup-clients
	cargo test --release --locked --workspace --no-run

test: setup-clients build ## Run all tests, with every client family whose toolchain is installed
	DOHLE_BIN=$${DOHLE_BIN:-$(DOHLE)} cargo test --release --locked --workspace --no-fail-fast -- $(FILTER)

simulate: setup ## Simulate clusters under random faults (SEEDS=500 runs so many; SEED=17 runs one; PLAN=file a scenario; SECURED=1 lets nodes log in; DOHLE_LOG=info prints logs)
	PLAN=$(abspath $(PLAN)) SEED=$(SEED) SEEDS=$(SEEDS) FROM=$(FROM) cargo test --profile simulation --locked --package dohle-broker --test cluster -- \
		--ignored --exact chaos::simulate --nocapture

simulate-quorum: setup ## Simulate controllers under random faults, 80 ms a seed (SEEDS, SEED)
	SEED=$(SEED) SEEDS=$(SEEDS) FROM=$(FROM) cargo test --release --locked --package dohle-quorum --lib -- \
		--ignored --exact tests::chaos::simulate_quorum --nocapture

lint: setup-clients ## Check formatting, lints, types and documentation
	cargo fmt --all --check
	cargo clippy --release --locked --workspace --all-targets -- --deny warnings
	RUSTDOCFLAGS="--deny warnings" cargo doc --release --locked --workspace --no-deps --document-private-items
	@scripts/setup linters
	scripts/lint

verify: lint test ## Run lint and test, which every change must pass

fix: setup-clients ## Format the code, and apply automatic fixes of the linter
	cargo fmt --all
	cargo clippy --release --workspace --all-targets --fix --allow-dirty --allow-staged

conformance: ## Run Kafka's own tests (filters: MODULE, CLASS, METHOD; PEER=kafka tests an Apache Kafka)
	DOHLE_BIN=$${DOHLE_BIN:-$(DOHLE)} scripts/conformance run $(if $(PEER),--peer $(PEER)) $(if $(MODULE),--module $(MODULE)) \
		$(if $(CLASS),--class '$(CLASS)') $(if $(METHOD),--method '$(METHOD)') $(ARGS)

conformance-slice: ## Run a part of Kafka's own tests that are recorded as passing (MINUTES, TURN)
	DOHLE_BIN=$${DOHLE_BIN:-$(DOHLE)} scripts/conformance slice --turn $(TURN) --minutes $(MINUTES)

ledger: ## Generate docs/compatibility.md
	scripts/conformance ledger

differential: setup-clients build ## Compare all answers with those of an Apache Kafka (ARGS="--newest", "--api Fetch", "--verbose", ...)
	cargo build --release --locked --package dohle-integration-tests --bin differential
	DOHLE_BIN=$${DOHLE_BIN:-$(DOHLE)} CARGO_MANIFEST_DIR=$(CURDIR)/integration-tests \
		$(CARGO_TARGET_DIR)/release/differential $(ARGS)

failover: setup-clients build ## Measure how long partitions are without service when a broker dies (ARGS="--kinds kill --rounds 20", see --help)
	cargo build --release --locked --package dohle-integration-tests --bin failover
	DOHLE_BIN=$${DOHLE_BIN:-$(DOHLE)} CARGO_MANIFEST_DIR=$(CURDIR)/integration-tests \
		$(CARGO_TARGET_DIR)/release/failover --out $(CARGO_TARGET_DIR)/failover $(ARGS)

upgrade: setup-clients build ## Upgrade a cluster node by node from another build (FROM=path-or-commit) under load, and back (ARGS="--rounds 3")
	cargo build --release --locked --package dohle-integration-tests --bin failover
	DOHLE_BIN=$${DOHLE_BIN:-$(DOHLE)} CARGO_MANIFEST_DIR=$(CURDIR)/integration-tests \
		$(CARGO_TARGET_DIR)/release/failover upgrade $(if $(FROM),--from '$(FROM)') --out $(CARGO_TARGET_DIR)/upgrade $(ARGS)

endurance: build ## Commit 100 million offsets and compact 10 million keys; continues an interrupted run (ARGS="--keys ...")
	cargo build --release --locked --package dohle-bench
	$(BENCH) endurance --dohle $(DOHLE) --data $(CARGO_TARGET_DIR)/endurance $(ARGS)

bench: setup-clients build ## Benchmark Dohle, Apache Kafka and the floor (ARGS="--rows 1-7 --without-kafka", see --help)
	cargo build --release --locked --package dohle-bench --features librdkafka
	$(BENCH) run --dohle $(DOHLE) --out $(BENCH_OUT) $(ARGS)

bench-quick: build ## Check the ratios to the floor with six rows, in two minutes
	cargo build --release --locked --package dohle-bench
	$(BENCH) run --dohle $(DOHLE) --out $(BENCH_OUT)-quick --quick $(ARGS)

bench-report: ## Generate docs/benchmarks.md and its charts from the last `make bench` (ARGS="--add FILE" adds rows of another run)
	$(BENCH) report --results $(BENCH_OUT)/results.json --docs docs $(ARGS)

figures: build ## Measure startup time, and memory and CPU when idle (PEER="command" adds another broker)
	scripts/figures --dohle $(DOHLE) $(if $(PEER),--peer "$(PEER)")
