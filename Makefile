# Lockstep's entry points. `make` alone lists the main ones, and `make help-all` all of them.
#
# RocksDB comes from .ci/rocksdb, which takes a few minutes; a plain `cargo build` compiles it in its own, much slower way.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
MAKEFLAGS += --no-print-directory

# These targets make what users get, or measure it. All others share one build with debug assertions, the profile
# `checked` of Cargo.toml. ASSERTIONS=0 or 1 chooses otherwise: make drill NAME=kill ASSERTIONS=0
OPTIMIZED := build operator install images push dist kind-up compose-up bench% loadtest loadtest-ui check-model fuzz
ifneq ($(and $(filter undefined,$(origin ASSERTIONS)),$(filter $(OPTIMIZED),$(MAKECMDGOALS)),$(filter test% e2e% drill,$(MAKECMDGOALS))),)
$(warning these targets usually have different builds, and all get the optimized one: add ASSERTIONS=1 for debug assertions)
endif
ASSERTIONS ?= $(if $(filter $(OPTIMIZED),$(MAKECMDGOALS)),0,1)

# Outside of the repository, so that several clones share it.
CARGO_TARGET_DIR := $(or $(CARGO_TARGET_DIR),$(HOME)/.cache/lockstep/target)
# An installed RocksDB that is linked instead: ROCKSDB=/usr/local. In a directory of its own, because cargo
# would compile everything again after each change between the two.
ROCKSDB =
BUILD_ROCKSDB := .ci/rocksdb $(if $(filter 1,$(ASSERTIONS)),--light)
ifneq ($(ROCKSDB),)
override CARGO_TARGET_DIR := $(patsubst %-installed,%,$(CARGO_TARGET_DIR))-installed
export ROCKSDB_LIB_DIR := $(ROCKSDB)/lib
export ROCKSDB_INCLUDE_DIR := $(ROCKSDB)/include
export RUSTFLAGS := -C link-arg=-Wl,-rpath,$(ROCKSDB)/lib
else
# Empty if the command line, the environment or cargo's configuration has chosen a RocksDB.
OWN_ROCKSDB := $(shell ROCKSDB_LIB_DIR='$(ROCKSDB_LIB_DIR)' ROCKSDB_COMPILE='$(ROCKSDB_COMPILE)' $(BUILD_ROCKSDB) --used)
endif
ifneq ($(OWN_ROCKSDB),)
export ROCKSDB_LIB_DIR := $(OWN_ROCKSDB)
export ROCKSDB_STATIC := 1
endif
export CARGO_TARGET_DIR
export PATH := $(shell .ci/setup.sh --tools):$(PATH):$(HOME)/.cargo/bin

# The simulation replaces functions of glibc.
UNSUPPORTED := $(if $(shell getconf GNU_LIBC_VERSION 2>/dev/null),,--exclude lockstep-sim)
# Only the targets of Java and TypeScript compile their native libraries.
BINDING_PACKAGES := lockstep-bridge lockstep-bridge-jni lockstep-bridge-napi
BINDINGS := $(BINDING_PACKAGES:%=--exclude %)
ifeq ($(ASSERTIONS),1)
PROFILE := checked
PACKAGES := --workspace --exclude lockstep-bench $(BINDINGS) $(UNSUPPORTED)
export CARGO_BUILD_RUSTC_WRAPPER ?= $(CURDIR)/.ci/rustc-for-tests
else
PROFILE := release
# The simulation would change rustix's features for all programs.
PACKAGES := --workspace --exclude lockstep-sim $(BINDINGS)
endif
BIN := $(CARGO_TARGET_DIR)/$(PROFILE)
# `make test` does not compile the programs that it does not run. It names the features that only they turn on, or it
# could not share its dependencies with the other targets.
QUICK_PACKAGES := $(PACKAGES) --exclude lockstep-check --exclude lockstep-drill-cli --features serde/rc \
	$(if $(filter lockstep-sim,$(PACKAGES)),,--exclude lockstep-sim --features rustix/use-libc)
# With the same packages and an example, cargo always chooses the same features, and compiles no dependency twice.
ONLY := cargo build --profile $(PROFILE) --locked $(PACKAGES) --example fuzz_codecs

# An environment with the Python client, installed as its users do, and with the tools of tests and lints.
PYTHON := $(CARGO_TARGET_DIR)/python
# Runs all test suites, or the one that follows.
SUITES := CARGO_PACKAGES='$(PACKAGES)' LOCKSTEP_BIN='$(BIN)' '$(PYTHON)/bin/python' .ci/suites.py

# Where `make install` puts programs.
PREFIX = $(HOME)/.local

# For the targets that say so: make run ARGS=--check
ARGS =
# Which parts of `make ci`, `ci-full` or `ci-release`.
PARTS =
# Which drill.
NAME =
# How long `make fuzz` goes on.
SECONDS = 600
# Short drills in `make e2e`: NAME:CYCLES or NAME:CYCLES:FAULT. `make ci` runs the first group, which has each service and the
# common faults, and `make ci-full` the second.
DRILLS_core := queue:5 sqs:3 cache:3 kill:5 partition:3 restore:1
DRILLS_more := pause:3 disk-full:2 roll:2 scale:1 gray:1:stalled-disk,cut model:3 queue:3:power-loss topic:3 cache-redis:3 clock:2 lose-disk:1 driver-kill:2 removed-voter:1 recover:1 deadlock:2 rotate:2 overload:5 bit-rot:5 backup-cut:3
E2E_DRILLS := $(DRILLS_core) $(DRILLS_more)

# Where benchmarks unpack the systems that they compare with.
PEERS := $(CARGO_TARGET_DIR)/peers
WITH_REDIS := LOCKSTEP_REDIS="$$(e2e/bench/peer redis '$(PEERS)')"
# The Redis whose replies those of the Redis port are compared with.
WITH_REFERENCE := LOCKSTEP_REDIS_8="$$(e2e/bench/redis8 '$(PEERS)' 8.8)"
WITH_PROMETHEUS := LOCKSTEP_PROMETHEUS="$$(e2e/bench/peer prometheus '$(PEERS)')"

# How many nodes `make compose-scale` leaves.
N =
# Where images and `dist` get their programs from: `source` compiles them fully optimized, `light` with little
# optimization, and `prebuilt` takes those of `build`. `compose-up` and `kind-up` default to `light`, the others to `source`.
BINARIES ?=
export BINARIES

.PHONY: chromium fault-tools help setup rocksdb nextest node-modules build run test test-console test-python e2e e2e-compose e2e-kube operator install test-operator check-model test-check gen-crds bench-locks bench-queue bench-cache bench-redis bench-state drill drill-name fuzz gen fmt fmt-check lint deny \
	images compose-up compose-down compose-scale ci clean

MAIN_TARGETS := run test test-all lint fmt build install compose-up kind-up push clean help-all
DESCRIBE := awk -F ':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / { printf "  make %-19s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

.PHONY: help-all
help: ## List the main targets
	@for target in $(MAIN_TARGETS); do $(DESCRIBE) | grep "^  make $$target "; done

help-all: ## List all targets
	@$(DESCRIBE) | sort

setup: ## Install what the build needs, or say what is missing
	@.ci/setup.sh
	@.ci/share-build '$(CARGO_TARGET_DIR)'

rocksdb: setup
	@$(if $(OWN_ROCKSDB),$(BUILD_ROCKSDB))

nextest: setup
	@.ci/setup.sh nextest

build: rocksdb ## Build the node, lockstepctl, the demo and the drills
	$(ONLY) $(foreach name,lockstep-node lockstepctl lockstep-demo lockstep-drill,--bin $(name))

# Only what it needs, because the first build takes long.
run: rocksdb ## Start three nodes and show what they guarantee (ARGS=--check: then exit)
	$(ONLY) --bin lockstep-node --bin lockstepctl --bin lockstep-demo
	@'$(BIN)/lockstep-demo' $(ARGS)

# One call, so that everything is announced before anything is installed.
.PHONY: test-tools test-programs test-all test-rest test-model
test-tools:
	@.ci/setup.sh build nextest python node go java chromium faults micromamba test-packages

# Everything is compiled before the first test starts, so that no compiler competes with a cluster.
test-programs: rocksdb
	$(ONLY) --bins --examples --tests

ifeq ($(ARGS),)
test: rocksdb nextest ## Run the crates' own tests and twenty on real nodes (ARGS="-- NAME": any Rust test whose name contains NAME)
	cargo build --profile $(PROFILE) --locked $(QUICK_PACKAGES) --bin lockstep-node --tests
	@.ci/quick-tests $(PROFILE) $(QUICK_PACKAGES)
else
test: rocksdb nextest python-environment
	$(ONLY) --bins --examples $(if $(filter --test --lib --doc,$(ARGS)),,--tests)
	@$(WITH_REDIS) $(SUITES) $(if $(filter --doc,$(ARGS)),doctests $(filter-out --doc,$(ARGS)),workspace $(ARGS))
endif

GO_CLIENT := clients/go clients/go/lockstepgrpc clients/go/lockstepotel
# Go compiles its standard library at first use, which takes minutes beside the other suites.
.PHONY: go-programs
go-programs: go-tools
	for module in $(GO_CLIENT); do go -C $$module build ./... && go -C $$module build -race ./... || exit; done

test-all test-rest: test-tools python-client node-modules port-clients azurite go-programs test-programs

test-all: native-libraries java-tools typescript-modules ## Run all test suites; installs Chromium and more, and some tests need root
	@$(WITH_REDIS) $(WITH_REFERENCE) $(WITH_PROMETHEUS) $(SUITES)

test-rest: ## Run the suites and tests of `test-all` that `test`, `test-bindings` and `ci-full` leave out
	@$(WITH_REDIS) $(WITH_REFERENCE) $(WITH_PROMETHEUS) $(SUITES) --rest

test-model: setup ## Test the model with all of its random cases
	cargo test --profile $(PROFILE) --locked --package lockstep-model $(ARGS)

.PHONY: coverage
coverage: rocksdb nextest ## Run Rust's tests, and say which share of each crate's lines ran
	$(WITH_REDIS) .ci/coverage $(ARGS)

e2e: build fault-tools ## Run short drills on real processes under load, 10 to 20 minutes (ARGS=core or more: that group)
	@.ci/drills '$(BIN)/lockstep-drill' $(if $(ARGS),$(or $(DRILLS_$(ARGS)),$(error there is no group of drills $(ARGS))),$(E2E_DRILLS))

# Its script exits with 77, for "skipped", where there is no Docker engine.
e2e-compose: build ## Break a cluster of containers under load (ARGS="up kill": these scenarios)
	@e2e/compose/run '$(BIN)' $(ARGS)

operator: setup ## Build the Kubernetes operator and the kubectl plugin
	$(ONLY) --bin lockstep-operator --bin kubectl-lockstep

install: build operator ## Install lockstepctl and the kubectl plugin (PREFIX=~/.local)
	install -D -m 0755 -t '$(PREFIX)/bin' '$(BIN)/lockstepctl' '$(BIN)/kubectl-lockstep'

test-operator: rocksdb nextest python-environment ## Test the operator (ARGS="-- NAME")
	@$(SUITES) operator $(ARGS)

.PHONY: python-environment python-client
python-environment:
	@.ci/setup.sh python
	@[ -x '$(PYTHON)/bin/pip' ] && [ -x '$(PYTHON)/bin/python' ] || python3 -m venv --clear '$(PYTHON)'

python-client: python-environment
	'$(PYTHON)/bin/pip' install --quiet --disable-pip-version-check './clients/python[test]' \
		--requirement .ci/requirements.txt --requirement e2e/loadtest/requirements.txt

test-python: build python-client ## Test the Python client (ARGS="-k queues")
	@$(SUITES) python $(ARGS)

.PHONY: go-tools test-go e2e-jobs
go-tools:
	@.ci/setup.sh go

test-go: build go-tools python-environment ## Test the Go client (ARGS="-run Conformance")
	@for suite in go go-grpc go-otel; do $(SUITES) $$suite $(ARGS) || exit; done

e2e-jobs: build go-tools python-client ## Run 200 periods of a job while nodes and replicas are killed, about 4 minutes (ARGS="--periods 50")
	@LOCKSTEP_BIN='$(BIN)' PYTHONPATH='$(CURDIR)/clients/python/tests' '$(PYTHON)/bin/python' e2e/jobs/drill.py $(ARGS)

.PHONY: e2e-full
e2e-full: build python-client ## Fill nodes to their memory limit beside another user (ARGS="--mib 256 --kinds jobs", ARGS=churn, ARGS=sizes)
	@$(if $(filter sizes,$(ARGS)),$(WITH_REDIS_8)) $(if $(filter upgrade,$(ARGS)),$(WITH_LAST_RELEASE)) LOCKSTEP_BIN='$(BIN)' PYTHONPATH='$(CURDIR)/clients/python/tests:$(CURDIR)/e2e/redis' '$(PYTHON)/bin/python' e2e/full/drill.py $(ARGS)

# The native libraries of Java and TypeScript. One selection of packages, so that nothing is compiled twice.
NATIVE := --profile $(PROFILE) --locked $(BINDING_PACKAGES:%=--package %)
.PHONY: native-libraries java-tools typescript-modules test-java test-typescript test-bindings
native-libraries: setup
	cargo build $(NATIVE)

java-tools:
	@.ci/setup.sh java

typescript-modules:
	@.ci/setup.sh node
	[ clients/typescript/node_modules/.package-lock.json -nt clients/typescript/package-lock.json ] || npm --prefix clients/typescript ci --ignore-scripts --no-audit --no-fund

test-java: build native-libraries java-tools python-environment ## Test the Java client and the Spring Boot starter (ARGS="--projects client -Dtest=CacheTest")
	@$(SUITES) java $(ARGS)

test-typescript: build native-libraries typescript-modules python-environment ## Test the TypeScript client (ARGS=--test-name-pattern=cache)
	@$(SUITES) typescript $(ARGS)

test-bindings: build native-libraries java-tools typescript-modules python-environment ## Test both, their packages, and the bridge below them
	@$(SUITES) --bindings

# Python that can start nodes of `build`, as the client's tests do.
WITH_NODES := LOCKSTEP_BIN='$(BIN)' PYTHONPATH='$(CURDIR)/clients/python/tests' '$(PYTHON)/bin/python'
LOCUST := cd e2e/loadtest && $(WITH_NODES) -m lockstep_load --users 50 --spawn-rate 20
.PHONY: locust loadtest loadtest-ui test-loadtest
locust: python-client

loadtest: build locust ## Load three nodes with Locust for a minute, and judge them (ARGS="-u 200 -t 3m --tags kill")
	@mkdir -p e2e/bench/results
	@$(LOCUST) --headless --only-summary --run-time 1m \
		--html ../bench/results/loadtest.html --csv ../bench/results/loadtest $(ARGS)

loadtest-ui: build locust ## Start three nodes, and Locust's web interface at http://127.0.0.1:8089/
	@$(LOCUST) --web-host 127.0.0.1 --class-picker $(ARGS)

test-loadtest: build locust ## Test the load test
	@$(SUITES) loadtest $(ARGS)

.PHONY: port-clients test-redis
# What our own tests of the Redis and SQS ports connect with.
port-clients: python-environment
	'$(PYTHON)/bin/pip' install --quiet --disable-pip-version-check --requirement .ci/requirements.txt \
		--requirement e2e/redis/requirements.txt --requirement e2e/sqs/requirements-own.txt
	npm --prefix e2e/redis install --no-package-lock --ignore-scripts --no-audit --no-fund

test-redis: build ## Test the Redis port with Django's, redis-py's and Redis's own suites (ARGS="own django redis-py tcl tcl:type/list")
	@.ci/setup.sh python node tcl micromamba
	@e2e/redis/prepare '$(CARGO_TARGET_DIR)/redis-clients'
	@$(WITH_REDIS) $(WITH_REFERENCE) LOCKSTEP_BIN='$(BIN)' PYTHONPATH='$(CURDIR)/clients/python/tests' \
		'$(CARGO_TARGET_DIR)/redis-clients/venv/bin/python' e2e/redis/run.py '$(CARGO_TARGET_DIR)/redis-clients' $(ARGS)

REDIS_PROGRAMS := $(CARGO_TARGET_DIR)/redis-programs
WITH_REDIS_PROGRAMS := $(WITH_REFERENCE) LOCKSTEP_BIN='$(BIN)' REDIS_PROGRAMS='$(REDIS_PROGRAMS)' \
	PATH="$(REDIS_PROGRAMS)/bookworm/usr/bin:$(REDIS_PROGRAMS)/traefik/bin:$$PATH" \
	PYTHONPATH='$(CURDIR)/clients/python/tests:$(CURDIR)/e2e/redis' '$(REDIS_PROGRAMS)/venv/bin/python'
.PHONY: redis-programs e2e-redis-programs e2e-redis-jobs e2e-redis-reconnects
redis-programs: build
	@.ci/setup.sh python node go java redis-programs micromamba
	e2e/redis/programs/prepare '$(REDIS_PROGRAMS)'

e2e-redis-programs: redis-programs ## Run well-known Python, Node.js, Ruby, PHP, Java and Go programs on the Redis port (ARGS="sidekiq bull")
	@$(WITH_REDIS_PROGRAMS) e2e/redis/programs/uses.py $(ARGS)

e2e-redis-jobs: redis-programs ## Have Sidekiq, Celery, BullMQ and a consumer group finish 10,000 jobs each while nodes are killed and restarted (ARGS="--jobs 900 celery")
	@$(WITH_REDIS_PROGRAMS) e2e/redis/programs/jobs.py $(ARGS)

e2e-redis-reconnects: redis-programs ## Check in twenty runs that Celery keeps its speed after reconnecting (ARGS="--runs 4")
	@$(WITH_REDIS_PROGRAMS) e2e/redis/programs/reconnects.py $(ARGS)

# An environment of its own, because the outside suites pin their packages.
SQS_PYTHON := $(CARGO_TARGET_DIR)/sqs-python
WITH_SQS := LOCKSTEP_BIN='$(BIN)' PYTHONPATH='$(CURDIR)/clients/python/tests' '$(SQS_PYTHON)/bin/python'
.PHONY: sqs-clients test-sqs e2e-sqs e2e-sqs-tools e2e-sqs-restarts e2e-sqs-fairness bench-sqs
sqs-clients: rocksdb
	$(ONLY) --bin lockstep-node --bin lockstepctl
	@.ci/setup.sh python
	@[ -x '$(SQS_PYTHON)/bin/pip' ] && [ -x '$(SQS_PYTHON)/bin/python' ] || python3 -m venv --clear '$(SQS_PYTHON)'
	'$(SQS_PYTHON)/bin/pip' install --quiet --disable-pip-version-check --requirement e2e/sqs/requirements.txt

test-sqs: sqs-clients ## Test the SQS port with moto's and kombu's suites and our own (ARGS="moto kombu own": these)
	@$(WITH_SQS) e2e/sqs/run.py '$(SQS_PYTHON)/sources' $(ARGS)

e2e-sqs: sqs-clients ## Have Celery and sqs-consumer finish 10,000 tasks each while leaders are killed (ARGS="--tasks 500")
	@.ci/setup.sh node
	npm --prefix e2e/sqs install --no-package-lock --ignore-scripts --no-audit --no-fund
	@$(WITH_SQS) e2e/sqs/workers.py $(ARGS)

e2e-sqs-tools: sqs-clients ## Run Celery from 5.3 on, Debian's and the current AWS CLI, the SDKs for Java and Go, and OpenTofu (ARGS="-k celery")
	@.ci/setup.sh awscli micromamba go java
	e2e/sqs/prepare-tools '$(CARGO_TARGET_DIR)/sqs-tools'
	@SQS_TOOLS='$(CARGO_TARGET_DIR)/sqs-tools' $(WITH_SQS) -m pytest --verbose e2e/sqs/tools.py $(ARGS)

e2e-sqs-restarts: sqs-clients ## Roll the nodes 20 times under 24 SQS workers, and count stranded messages (ARGS="--rolls 3")
	@$(WITH_SQS) e2e/sqs/drills.py restarts $(ARGS)

e2e-sqs-fairness: sqs-clients ## Measure each partition's share of 24 jobs of 40 s (ARGS="--jobs 12")
	@$(WITH_SQS) e2e/sqs/drills.py fairness $(ARGS)

bench-sqs: benchmarks ## Measure SQS's protocol beside gRPC, and idle long polls, about 3 minutes (ARGS="--polls 0")
	@$(BENCH)

.PHONY: test-interfaces record-interfaces
test-interfaces: build operator python-client go-tools ## Compare the interfaces with those of the last release
	@$(SUITES) interfaces $(ARGS)

record-interfaces: build operator python-client go-tools ## Record this commit's interfaces as a release's: NAME=<commit>
	cd e2e/interfaces && $(WITH_NODES) record.py '$(NAME)'

.PHONY: azurite test-stores
azurite:
	@.ci/setup.sh node
	[ e2e/stores/node_modules/.package-lock.json -nt e2e/stores/package-lock.json ] || npm --prefix e2e/stores ci --ignore-scripts --no-audit --no-fund

test-stores: build operator python-client azurite ## Test backups to Azurite and to an imitation of Google Cloud Storage, also through a proxy
	@$(SUITES) stores $(ARGS)

.PHONY: gen-dashboards test-monitoring
gen-dashboards: ## Generate the Grafana dashboards from e2e/monitoring/dashboards.py
	python3 e2e/monitoring/dashboards.py

# Debian's Prometheus is fetched where there is none.
test-monitoring: build python-client ## Test alerts and dashboards, with Prometheus on three nodes
	@$(WITH_PROMETHEUS) $(SUITES) monitoring $(ARGS)

# The browser that test-console drives.
chromium:
	@.ci/setup.sh chromium

node-modules:
	@.ci/setup.sh node
	npm --prefix node/console ci --ignore-scripts --no-audit --no-fund

test-console: build operator chromium node-modules python-environment ## Test the web console in a browser
	@$(SUITES) console $(ARGS)

.PHONY: bench-console
bench-console: build chromium node-modules ## Time each page of the console with 10,000 queues and a million keys (ARGS="--queues 500 --keys 10000")
	@LOCKSTEP_BIN='$(BIN)' node node/console/tests/bench.js $(ARGS)

check-model: setup ## Explore every order of events in small clusters, about 8 minutes (ARGS=--quick: two)
	$(ONLY) --bin lockstep-check
	@'$(BIN)/lockstep-check' $(ARGS)

.PHONY: simulator simulate
simulator: rocksdb
	@[ -z '$(filter lockstep-sim,$(PACKAGES))' ] || { echo 'the simulation needs Linux with glibc, and ASSERTIONS=1'; exit 2; }
	$(ONLY) --bin lockstep-sim

simulate: simulator ## Run whole clusters in a deterministic simulation for a minute (ARGS="--seed 7", ARGS="--seconds 600")
	@'$(BIN)/lockstep-sim' $(ARGS)

test-check: rocksdb nextest python-environment ## Test the model check, which includes its quick run
	@$(SUITES) check $(ARGS)

gen-crds: operator ## Generate the CRDs, their reference page and charts/install.yaml; needs Helm
	'$(BIN)/lockstep-operator' crd --reference >docs/reference/crds.md
	set -e; for kind in syncclusters syncqueues synctopics syncschedules synccaches syncusers syncbackups syncbackupschedules syncrestores; do \
		'$(BIN)/lockstep-operator' crd $$kind >crds/lockstep.dev_$$kind.yaml; \
		'$(BIN)/lockstep-operator' crd $$kind --chart >charts/lockstep-crds/templates/$$kind.yaml; \
	done
	charts/render

# Before the build, which takes long.
.PHONY: kube-tools
kube-tools:
	@[ -n "$${KUBECONFIG:-}" ] || command -v "$${KUBE:-kube}" >/dev/null || { source docker/kind.sh && need_kind; }

e2e-kube: kube-tools build operator ## Run the scenarios on $KUBECONFIG, or else on kind (ARGS="install create")
	@e2e/kube/local '$(BIN)' '$(BIN)/lockstep-operator' $(ARGS)

images: $(if $(filter prebuilt,$(BINARIES)),build operator) ## Build the container images (BINARIES=light: sooner, with slower programs; BINARIES=prebuilt: with the programs of `build` and `operator`, if glibc is 2.36 or older)
	@docker/images '$(BIN)'

.PHONY: push kind-up
push: $(if $(and $(REGISTRY),$(filter prebuilt,$(BINARIES))),build operator) ## Build and push the images, and say how to install them: REGISTRY=registry.example.com/team (TAG=mine, BINARIES=light)
	@docker/push '$(BIN)'

kind-up: $(if $(filter prebuilt,$(BINARIES)),build operator) ## Build the images, and start the operator and the example on kind
	@docker/kind-up '$(BIN)'

compose-up: $(if $(filter prebuilt,$(BINARIES)),build) ## Start a cluster of three nodes in containers
	@BINARIES='$(or $(BINARIES),light)' docker/images '$(BIN)' node cli
	@docker/up

compose-down: ## Stop it; its data stays
	@docker/down

compose-scale: ## Scale it to N=5 nodes; nodes that leave are emptied first
	@docker/scale '$(N)'

# Benchmarks measure the image's node, unless LOCKSTEP_NODE_BIN names another. ZONES=1 imitates three zones.
SHIPPED := $(CARGO_TARGET_DIR)/shipped
BENCH = LOCKSTEP_NODE_BIN='$(or $(LOCKSTEP_NODE_BIN),$(SHIPPED)/lockstep-node)' $(if $(filter 1,$(ZONES)),e2e/bench/zones/run) '$(BIN)/$@' $(ARGS)
WITH_ETCD := LOCKSTEP_ETCD="$${LOCKSTEP_ETCD:-$$(e2e/bench/peer etcd '$(PEERS)')}"
WITH_REDIS_8 := LOCKSTEP_REDIS="$${LOCKSTEP_REDIS:-$$(e2e/bench/redis8 '$(PEERS)')}"
WITH_BROKERS := LOCKSTEP_NATS="$${LOCKSTEP_NATS:-$$(e2e/bench/peer nats '$(PEERS)')}" \
	LOCKSTEP_RABBITMQ="$${LOCKSTEP_RABBITMQ:-$$(e2e/bench/peer rabbitmq '$(PEERS)')}" PATH="$$PATH:$(PEERS)/usr/lib/erlang/bin"
WITH_ZOOKEEPER := LOCKSTEP_ZOOKEEPER="$${LOCKSTEP_ZOOKEEPER:-$$(e2e/bench/peer zookeeper '$(PEERS)')}"
# Other nodes that take turns in `make bench-table`, each a file or a commit.
BASELINE =
RELEASE =
OTHER_NODES = $(if $(BASELINE),--baseline "$$(e2e/bench/node-of '$(BASELINE)')") $(if $(RELEASE),--release "$$(e2e/bench/node-of '$(RELEASE)')")
BENCHMARKS := $(notdir $(basename $(wildcard e2e/bench/src/bin/*.rs)))

# Only those that are asked for. The harness looks for lockstepctl beside the node.
.PHONY: benchmarks test-bench bench-clients bench-table
benchmarks: rocksdb
	@[ '$(PROFILE)' = release ] || { echo 'benchmarks measure the optimized build: leave ASSERTIONS out'; exit 2; }
	$(ONLY) $(foreach name,lockstepctl $(or $(filter $(BENCHMARKS),$(MAKECMDGOALS)),$(BENCHMARKS)),--bin $(name))
ifeq ($(LOCKSTEP_NODE_BIN),)
	cargo build --profile shipped --locked --package lockstep-node --bin lockstep-node
	@ln -sf ../release/lockstepctl '$(SHIPPED)/lockstepctl'
endif

# The programs and libraries of the rows `python`, `java`, `node`, `go` and `jobs`.
bench-clients: python-environment native-libraries java-tools typescript-modules go-tools
	mvn --batch-mode --quiet --file clients/java --projects client --also-make -Dmaven.test.skip install
	mvn --batch-mode --quiet --file e2e/bench/clients/java compile
	go -C e2e/bench/clients/go build -o target/calls .
	npm --prefix clients/typescript run --silent build
	'$(PYTHON)/bin/pip' install --quiet --disable-pip-version-check ./clients/python redis --constraint e2e/redis/requirements.txt
	npm --prefix e2e/bench/clients install --silent --no-package-lock --ignore-scripts --no-audit --no-fund --legacy-peer-deps

bench-table: benchmarks bench-clients ## Measure the headline figures against their goals, over an hour (ZONES=1; BASELINE=main; ARGS="--rows locks --quick")
	@$(WITH_ETCD) $(WITH_ZOOKEEPER) $(WITH_REDIS_8) $(WITH_BROKERS) LOCKSTEP_NATIVE='$(BIN)' BENCH_PYTHON="$${BENCH_PYTHON:-$(PYTHON)/bin/python}" $(BENCH) $(OTHER_NODES)

test-bench: setup ## Test the benchmarks' own code
	cargo test --locked --package lockstep-bench --lib $(ARGS)

# Debian's etcd is fetched where there is none; where that fails, Lockstep is measured alone.
bench-locks: benchmarks ## Measure locks beside etcd's, about 12 minutes; figures and picture: e2e/bench/results/ (ARGS)
	@$(WITH_ETCD) $(BENCH)

# Debian's JetStream and RabbitMQ are fetched where there are none, and left out where that fails. A newer
# nats-server in the PATH is compared with its log synced, too.
bench-queue: benchmarks ## Measure queues beside JetStream's and RabbitMQ's, about 9 minutes; results as above (ARGS)
	@$(WITH_BROKERS) $(BENCH)

# WAITAOF needs Redis 7.2 or later, which Debian 12 lacks.
bench-cache: benchmarks ## Measure the cache beside Redis 8, about 15 minutes; figures: e2e/bench/results/ (ARGS)
	@$(WITH_REDIS_8) $(BENCH)

bench-redis: benchmarks ## Measure the Redis port beside Redis 8, about 15 minutes; figures: e2e/bench/results/ (ARGS="--parts members,size")
	@$(WITH_REDIS_8) $(BENCH)

bench-state: benchmarks ## Measure writes, restarts, idle shards and a large move, about 8 minutes (ARGS="--parts restart")
	@$(BENCH)

.PHONY: bench-features
bench-features: build python-client port-clients ## Time rights, retries, schedules, fences, diagnostics and restores on a small and a large state (ARGS=--quick)
	@$(WITH_NODES) e2e/features/bench.py $(ARGS)

fault-tools:
	@.ci/setup.sh faults

# Builds the last release from git history, unless the environment names its programs. Exits with 77 without the history.
WITH_LAST_RELEASE := from=$${LOCKSTEP_RELEASE_PROGRAMS:-$$(.ci/release-programs)}; LOCKSTEP_RELEASE_PROGRAMS=$$from

drill: drill-name build fault-tools $(if $(filter upgrade,$(NAME)),python-client) ## Run a drill: NAME=kill ARGS="--cycles 100 --clients 64"
	@$(if $(filter upgrade,$(NAME)),$(WITH_LAST_RELEASE)) $(if $(filter evict,$(NAME)),$(WITH_REDIS)) '$(BIN)/lockstep-drill' '$(NAME)' \
		$(if $(filter upgrade,$(NAME)),--python '$(PYTHON)/bin/python') $(ARGS)

drill-name:
	@test -n '$(NAME)' || { echo 'which drill? NAME=kill; all: $(sort upgrade evict topic-rate $(foreach drill,$(E2E_DRILLS),$(firstword $(subst :, ,$(drill)))))'; exit 2; }

fuzz: setup ## Feed the decoders random bytes for SECONDS=600
	$(ONLY)
	@'$(BIN)/examples/fuzz_codecs' --seconds $(SECONDS)

gen: setup ## Generate libs/proto/src/gen from the .proto files
	LOCKSTEP_GEN=write cargo test --locked --package lockstep-proto-generate

fmt: ## Format the Rust code
	cargo fmt --all

fmt-check: ## Fail if the Rust code is not formatted
	cargo fmt --all --check

.PHONY: lint-rust lint-python lint-go lint-java lint-js lint-typescript lint-shell
lint: lint-rust lint-python lint-go lint-java lint-js lint-typescript lint-shell ## Run the lints of all languages

# In a directory of its own, so that it holds up no build.
lint-rust: rocksdb fmt-check ## Run rustfmt and clippy
	cargo clippy --target-dir '$(CARGO_TARGET_DIR)/lint' --locked --workspace $(UNSUPPORTED) --all-targets -- \
		-D warnings -D clippy::dbg_macro -D clippy::todo

lint-python: python-client ## Run ruff on all Python, and mypy on the client's source
	git ls-files --cached --others --exclude-standard '*.py' | xargs '$(PYTHON)/bin/ruff' format --check
	'$(PYTHON)/bin/ruff' check .
	cd clients/python && '$(PYTHON)/bin/mypy'

GO_PROGRAMS := e2e/bench/clients/go e2e/redis/programs/go-redis e2e/sqs/go-sdk
lint-go: go-tools ## Run gofmt and go vet
	unformatted=$$(gofmt -l clients/go e2e/interfaces e2e/jobs e2e/kube $(GO_PROGRAMS)) && { [ -z "$$unformatted" ] || { echo "run gofmt -w: $$unformatted"; exit 1; }; }
	for module in $(GO_CLIENT) $(GO_PROGRAMS); do go -C $$module vet ./... || exit; done
	cd clients/go && GOOS=windows go vet ./... && go vet ../../e2e/jobs/replica.go && go vet ../../e2e/kube/lock_probe.go
	go vet e2e/interfaces/describe/go/main.go

lint-js: node-modules ## Run eslint on new JavaScript files
	.ci/new-files js | xargs node/console/node_modules/.bin/eslint --config node/console/eslint.config.js --max-warnings 0

lint-java: java-tools ## Run Checkstyle on all Java; the compiler's lints run with the tests
	mvn --batch-mode --quiet --file clients/java checkstyle:check
	mvn --batch-mode --quiet --file clients/java --non-recursive checkstyle:check@programs

lint-typescript: typescript-modules ## Run eslint on the TypeScript client, and tsc on its source
	npm --prefix clients/typescript run --silent lint
	npm --prefix clients/typescript run --silent check

lint-shell: ## Run shellcheck on new shell scripts
	@.ci/setup.sh shellcheck
	.ci/new-files shell | xargs shellcheck --external-sources --shell bash

.PHONY: test-install ci-full ci-release dist
test-install: rocksdb ## Check `cargo install --git` of the CLI and the node, and `cargo package` of the SDK
	@.ci/try-install

# Only the programs and the native libraries need Rust.
dist: $(if $(filter programs native,$(or $(ARGS),programs)),setup) $(if $(filter prebuilt,$(BINARIES)),build operator) ## Make a release's files in dist/ (ARGS="programs images wheel native npm jar go charts": these)
	@.ci/dist '$(BIN)' $(ARGS)

deny: ## Check dependencies' licences, duplicates and sources (ARGS=advisories: known vulnerabilities, from RustSec)
	@.ci/setup.sh deny
	cargo deny --locked check $(or $(ARGS),bans licenses sources)

ci: ## Run everything that has to pass before a change lands (PARTS="tests lints": these)
	@.ci/run $(PARTS)

ci-full: ## Run the nightly checks, about five hours (PARTS="model-check new-seeds": these)
	@.ci/run $(or $(PARTS),full)

ci-release: ## Run the checks that only a release needs, about five hours more (PARTS="install compose": these)
	@.ci/run $(or $(PARTS),release)

clean: ## Remove everything that was built, RocksDB included, and the demo's data
	cargo clean
	rm -rf data dist "$$(.ci/rocksdb --dir)" "$$(.ci/rocksdb --light --dir)"
