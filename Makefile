# Lockstep's entry points. `make` alone lists them.
#
# Why one profile and one target directory everywhere: RocksDB is compiled from source, about 40
# minutes on two cores, and cargo compiles it again for every other profile. All targets below share
# one compilation; a plain `cargo build` (another profile) works, but compiles RocksDB once more.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
MAKEFLAGS += --no-print-directory

# Outside of the repository, so that several clones share it.
CARGO_TARGET_DIR := $(or $(CARGO_TARGET_DIR),$(HOME)/.cache/lockstep/target)
# An installed RocksDB that is linked instead: ROCKSDB=/usr/local. In a directory of its own, because cargo
# would compile RocksDB anew after each change between the two.
ROCKSDB =
ifneq ($(ROCKSDB),)
override CARGO_TARGET_DIR := $(patsubst %-installed,%,$(CARGO_TARGET_DIR))-installed
export ROCKSDB_LIB_DIR := $(ROCKSDB)/lib
export ROCKSDB_INCLUDE_DIR := $(ROCKSDB)/include
export RUSTFLAGS := -C link-arg=-Wl,-rpath,$(ROCKSDB)/lib
endif
export CARGO_TARGET_DIR
export PATH := $(PATH):$(HOME)/.cargo/bin

CARGO_FLAGS := --release --locked
BIN := $(CARGO_TARGET_DIR)/release
# Compares the generated code with the .proto files, or writes it: a workspace of its own, see there.
GENERATE := cargo test $(CARGO_FLAGS) --manifest-path proto/generate/Cargo.toml

# Where `make install` puts programs.
PREFIX = $(HOME)/.local

# For the targets that say so: make run ARGS=--check
ARGS =
# Which drill.
NAME =
# How long `make fuzz` goes on.
SECONDS = 600
# Short drills in `make e2e`: NAME:CYCLES or NAME:CYCLES:FAULT, and never longer than this many seconds.
E2E_DRILLS := queue:5 queue:3:power-loss cache:3 kill:5 partition:3 pause:3 clock:2 disk-full:2 roll:2 scale:1 lose-disk:1 driver-kill:2 removed-voter:1 recover:1 restore:1 deadlock:2 rotate:2 overload:5
E2E_LIMIT := 170

# Where benchmarks unpack the systems that they compare with.
PEERS := $(CARGO_TARGET_DIR)/peers

# How many nodes `make compose-scale` leaves.
N =
# Where images get their programs from: `source` compiles them in the image, `prebuilt` takes those of `build`.
BINARIES := $(or $(BINARIES),source)
export BINARIES

.PHONY: chromium fault-tools help setup build run test test-console test-python e2e e2e-compose e2e-kube operator install test-operator check-model test-check gen-crds bench-locks bench-queue bench-cache bench-state drill drill-name fuzz gen fmt fmt-check lint deny \
	images compose-up compose-down compose-scale ci clean

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

setup: ## Install what the build needs, or say what is missing
	@scripts/setup.sh

build: setup ## Build all programs
	cargo build $(CARGO_FLAGS) --workspace --bins --examples

# Only what it needs, because the first build takes long. `--workspace` and an example keep cargo from choosing
# other features than `build` does, for which it would compile RocksDB once more.
run: setup ## Start three nodes and show what they guarantee (ARGS=--check: then exit)
	cargo build $(CARGO_FLAGS) --workspace --bin lockstep-node --bin lockstepctl --bin lockstep-demo --example fuzz_codecs
	@'$(BIN)/lockstep-demo' $(ARGS)

# One test at a time: those with real processes each want both processors. They run the programs of
# `build`, which `cargo test` does not renew.
test: build ## Run all tests (ARGS="-- NAME": those whose names contain NAME)
	$(GENERATE)
	LOCKSTEP_REDIS="$$(bench/peer redis '$(PEERS)')" \
		RUST_TEST_THREADS=1 cargo test $(CARGO_FLAGS) --workspace --no-fail-fast $(ARGS)

.PHONY: coverage
coverage: setup ## Run all tests, and say which share of each crate's lines ran
	LOCKSTEP_REDIS="$$(bench/peer redis '$(PEERS)')" scripts/coverage $(ARGS)

# SIGINT lets a drill that takes too long end the nodes that it started.
e2e: build fault-tools ## Run short drills on real processes under load, at most ten minutes
	@trap 'exit 130' INT; failed=0; for drill in $(E2E_DRILLS); do \
		IFS=: read -r name cycles fault <<<"$$drill"; \
		timeout --foreground --signal=INT --kill-after=20 $(E2E_LIMIT) \
			'$(BIN)/lockstep-drill' "$$name" --cycles "$$cycles" $${fault:+--fault "$$fault"} --clients 32 \
			|| { echo "drill $$drill failed with code $$?"; failed=1; }; \
	done; exit "$$failed"

# Says so and does nothing where there is no Docker engine.
e2e-compose: build ## Break a cluster of containers under load (ARGS="up kill": these scenarios)
	@e2e/compose/run '$(BIN)' $(ARGS)

# A workspace of its own, because the Kubernetes client would have RocksDB compiled anew; see there.
operator: ## Build the Kubernetes operator and the kubectl plugin
	cargo build $(CARGO_FLAGS) --manifest-path operator/Cargo.toml

install: build operator ## Install lockstepctl and the kubectl plugin (PREFIX=~/.local)
	install -D -m 0755 -t '$(PREFIX)/bin' '$(BIN)/lockstepctl' '$(BIN)/kubectl-lockstep'

test-operator: setup ## Format, lint and test the operator
	cargo fmt --manifest-path operator/Cargo.toml --check
	cargo clippy $(CARGO_FLAGS) --manifest-path operator/Cargo.toml --all-targets -- -D warnings
	cargo test $(CARGO_FLAGS) --manifest-path operator/Cargo.toml

# Installs the client as its users do, into an environment of its own.
PYTHON := $(CARGO_TARGET_DIR)/python
.PHONY: python-client
python-client:
	python3 -m venv '$(PYTHON)'
	'$(PYTHON)/bin/pip' install --quiet './clients/python[test]'

test-python: build python-client ## Lint and test the Python client (ARGS="-k queues")
	cd clients/python && '$(PYTHON)/bin/ruff' format --check . && '$(PYTHON)/bin/ruff' check . && '$(PYTHON)/bin/mypy'
	cd clients/python && LOCKSTEP_BIN='$(BIN)' '$(PYTHON)/bin/pytest' $(ARGS)

# Python that can start nodes of `build`, as the client's tests do.
WITH_NODES := LOCKSTEP_BIN='$(BIN)' PYTHONPATH='$(CURDIR)/clients/python/tests' '$(PYTHON)/bin/python'
LOCUST := cd loadtest && $(WITH_NODES) -m lockstep_load --users 50 --spawn-rate 20
.PHONY: locust loadtest loadtest-ui test-loadtest
locust: python-client
	'$(PYTHON)/bin/pip' install --quiet --requirement loadtest/requirements.txt

loadtest: build locust ## Load three nodes with Locust for a minute, and judge them (ARGS="-u 200 -t 3m --tags kill")
	@mkdir -p bench/results
	@$(LOCUST) --headless --only-summary --run-time 1m \
		--html ../bench/results/loadtest.html --csv ../bench/results/loadtest $(ARGS)

loadtest-ui: build locust ## Start three nodes, and Locust's web interface at http://127.0.0.1:8089/
	@$(LOCUST) --web-host 127.0.0.1 --class-picker $(ARGS)

test-loadtest: build locust ## Lint and test the load test
	cd loadtest && '$(PYTHON)/bin/ruff' format --check . && '$(PYTHON)/bin/ruff' check .
	cd loadtest && $(WITH_NODES) -m pytest --disable-plugin-autoload $(ARGS)

.PHONY: gen-dashboards test-monitoring
gen-dashboards: ## Generate the Grafana dashboards from monitoring/dashboards.py
	python3 monitoring/dashboards.py

# Debian's Prometheus is fetched where there is none.
test-monitoring: build python-client ## Test alerts and dashboards, with Prometheus on three nodes
	'$(PYTHON)/bin/pip' install --quiet pyyaml
	cd monitoring && '$(PYTHON)/bin/ruff' format --check . && '$(PYTHON)/bin/ruff' check .
	cd monitoring && LOCKSTEP_PROMETHEUS="$$(../bench/peer prometheus '$(PEERS)')" \
		$(WITH_NODES) -m pytest --disable-plugin-autoload $(ARGS)

# The browser that test-console drives.
chromium:
	@[ -n "$${LOCKSTEP_CHROMIUM:-}" ] || command -v chromium >/dev/null || command -v chromium-browser >/dev/null || \
		command -v google-chrome >/dev/null || ! command -v apt-get >/dev/null || \
		$$([ "$$(id -u)" = 0 ] || echo sudo) apt-get install -y -qq chromium

test-console: chromium ## Test the web console in a browser; after `make build`, on a real cluster too
	npm --prefix console ci --ignore-scripts --no-audit --no-fund
	LOCKSTEP_BIN='$(BIN)' npm --prefix console test

# A workspace of its own as well; see there.
check-model: setup ## Explore every order of events in small clusters, about 8 minutes (ARGS=--quick: two)
	cargo run $(CARGO_FLAGS) --manifest-path check/Cargo.toml -- $(ARGS)

test-check: setup ## Format, lint and test the model check, within small bounds
	cargo fmt --manifest-path check/Cargo.toml --check
	cargo clippy $(CARGO_FLAGS) --manifest-path check/Cargo.toml --all-targets -- -D warnings
	cargo test $(CARGO_FLAGS) --manifest-path check/Cargo.toml

gen-crds: operator ## Generate the CRDs from their types
	set -e; for kind in syncclusters syncqueues synccaches syncusers syncbackups syncbackupschedules; do \
		'$(BIN)/lockstep-operator' crd $$kind >crds/lockstep.dev_$$kind.yaml; \
		'$(BIN)/lockstep-operator' crd $$kind --chart >charts/lockstep-crds/templates/$$kind.yaml; \
	done

# Says so and does nothing where there is no Kubernetes and none can be started.
e2e-kube: build operator ## Run the scenarios on $KUBECONFIG, or on a Kubernetes of its own (ARGS="install create")
	@e2e/kube/local '$(BIN)' '$(BIN)/lockstep-operator' $(ARGS)

images: $(if $(filter prebuilt,$(BINARIES)),build operator) ## Build the container images (BINARIES=prebuilt: with the programs of `build` and `operator`)
	@docker/images '$(BIN)'

compose-up: $(if $(filter prebuilt,$(BINARIES)),build) ## Start a cluster of three nodes in containers
	@docker/images '$(BIN)' node cli
	@docker/up

compose-down: ## Stop it; its data stays
	@docker/down

compose-scale: ## Scale it to N=5 nodes; nodes that leave are emptied first
	@docker/scale '$(N)'

# Debian's etcd is fetched where there is none; where that fails, Lockstep is measured alone.
bench-locks: build ## Measure locks beside etcd's, about 8 minutes; figures and picture: bench/results/ (ARGS)
	@LOCKSTEP_ETCD="$$(bench/peer etcd '$(PEERS)')" '$(BIN)/bench-locks' $(ARGS)

# Debian's JetStream and RabbitMQ are fetched where there are none, and left out where that fails. A newer
# nats-server in the PATH is compared with its log synced, too.
bench-queue: build ## Measure queues beside JetStream's and RabbitMQ's, about 9 minutes; results as above (ARGS)
	@LOCKSTEP_NATS="$$(bench/peer nats '$(PEERS)')" LOCKSTEP_RABBITMQ="$$(bench/peer rabbitmq '$(PEERS)')" \
		PATH="$$PATH:$(PEERS)/usr/lib/erlang/bin" '$(BIN)/bench-queue' $(ARGS)

# Debian's Redis is fetched where there is none; where that fails, Lockstep is measured alone.
bench-cache: build ## Measure the cache beside Redis, about 6 minutes; figures: bench/results/ (ARGS)
	@LOCKSTEP_REDIS="$$(bench/peer redis '$(PEERS)')" '$(BIN)/bench-cache' $(ARGS)

bench-state: build ## Measure writes, restarts, idle shards and a large move, about 8 minutes (ARGS="--parts restart")
	@'$(BIN)/bench-state' $(ARGS)

# Drills shift the wall clock of a node with libfaketime, and cut the power of its disk with xfs_io.
fault-tools:
	@ls /usr/lib/*/faketime/libfaketimeMT.so.1 /sbin/mkfs.ext4 /usr/sbin/xfs_io >/dev/null 2>&1 || ! command -v apt-get >/dev/null || \
		$$([ "$$(id -u)" = 0 ] || echo sudo) apt-get install -y -qq faketime e2fsprogs xfsprogs

drill: drill-name build fault-tools ## Run a drill: NAME=kill ARGS="--cycles 100 --clients 64"
	@'$(BIN)/lockstep-drill' '$(NAME)' $(ARGS)

drill-name:
	@test -n '$(NAME)' || { echo 'which drill? NAME=kill; all: $(sort $(foreach drill,$(E2E_DRILLS),$(firstword $(subst :, ,$(drill)))))'; exit 2; }

fuzz: setup ## Feed the decoders random bytes for SECONDS=600
	cargo run $(CARGO_FLAGS) -p lockstep-model --example fuzz_codecs -- --seconds $(SECONDS)

gen: setup ## Generate proto/src/gen from the .proto files
	LOCKSTEP_GEN=write $(GENERATE)

fmt: ## Format the code
	cargo fmt --all

fmt-check: ## Fail if the code is not formatted
	cargo fmt --all --check

lint: setup fmt-check ## Fail on clippy's warnings and on code that is not formatted
	cargo clippy $(CARGO_FLAGS) --workspace --all-targets -- -D warnings

deny: ## Check dependencies' licences, duplicates and sources (needs cargo-deny)
	@command -v cargo-deny >/dev/null || { echo 'cargo-deny is missing: cargo install --locked cargo-deny'; exit 1; }
	cargo deny --locked check bans licenses sources

ci: ## Run everything that has to pass before a change lands
	@.ci/run

clean: ## Remove everything that was built, RocksDB included, and the demo's data
	cargo clean
	rm -rf data
