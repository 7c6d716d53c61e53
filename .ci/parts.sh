# shellcheck shell=bash disable=SC2034 # .ci/run uses the lists
# To be sourced by .ci/run: the parts of `make ci` and `make ci-full`. Each builds what it needs, so it can run alone.
#
# Invariant: no test is in two parts of `make ci`.

readonly CI_PARTS=(tests simulation lints ports drills containers)
readonly FULL_PARTS=(model new-seeds more-drills long-drills full-nodes crowded-nodes large-nodes churn slow-nodes
    redis-programs sqs-programs install oldest-rust compose
    kubernetes-{first,shared,own,last} kubernetes-from-{7f1a9c18,38f53c1,d300cc9,7544b96})

# In the foreground, where sudo can ask for a password. If this fails, so does the step that needs the package.
need() { .ci/setup.sh build "$@"; }

# --- make ci ---

part_tests() {
    need python node chromium faults go
    step test make test
    step test-rest make test-rest
}

# Fixed seeds, so that a failure repeats. They take about two minutes on a slow machine, and fewer of them are a failure.
part_simulation() {
    need
    step build-simulation make simulator
    STEP_LIMIT=480 step simulation make simulate ARGS='--seed 1 --count 16 --seconds 360'
}

part_lints() {
    need python node go shellcheck
    local language
    for language in python go js shell; do
        step "lint-$language" make "lint-$language"
    done
    # These only compile, so they get the processor time that the next parts leave while they wait for clusters.
    begin lint-rust nice -n 19 make lint-rust
    begin deny nice -n 19 make deny
}

part_ports() {
    need python node tcl
    # Each has one client at a time, and mostly waits.
    begin sqs make test-sqs ARGS='moto kombu'
    step redis make test-redis ARGS='tcl redis-py django'
    finish sqs
}

part_drills() {
    need faults python
    step drills make e2e ARGS=core
    step full make e2e-full ARGS='--mib 256 --kinds lists --skip replacement'
    step upgrade make drill NAME=upgrade
}

part_containers() {
    # Before the containers start: priorities do not count between control groups.
    finish_all
    kubernetes kubernetes core
    compose compose core
}

# --- make ci-full ---

part_model() {
    step model-cases make test-model
    step model-check make check-model
    step fuzz make fuzz SECONDS=300
}

part_new_seeds() { step new-seeds make simulate ARGS='--count 100 --seconds 1800 --keep-going'; }

part_more_drills() {
    need faults python
    step more-drills make e2e ARGS=more
}

part_long_drills() {
    need faults go python
    step jobs make e2e-jobs
    step model-based make drill NAME=model ARGS='--cycles 30'
    step flood make drill NAME=flood ARGS='--cycles 20'
    local name
    for name in gray evict reclaim topic-rate; do
        step "$name" make drill NAME="$name"
    done
}

# The goals of these four refer to the optimized build.
part_full_nodes() {
    need python
    step full-nodes make e2e-full ASSERTIONS=0 ARGS='--kinds state'
}

part_crowded_nodes() {
    need python
    step crowded-nodes make e2e-full ASSERTIONS=0 ARGS='--kinds clients'
    step with-ballast make e2e-full ASSERTIONS=0 ARGS='--kinds clients --ballast 50 --skip restart replacement'
}

part_large_nodes() {
    need python
    step large-nodes make e2e-full ASSERTIONS=0 ARGS='--mib 512 5120 --kinds large'
    step lru make e2e-full ASSERTIONS=0 ARGS='--kinds lru'
    step sizes make e2e-full ASSERTIONS=0 ARGS=sizes
}

# The rest of the part's hour is for the build.
part_churn() {
    need python
    step churn make e2e-full ASSERTIONS=0 ARGS='churn --minutes 35'
}

part_slow_nodes() {
    need faults
    local fault
    for fault in slow-links slow-syncs slow-cpu; do
        step "$fault" make drill NAME=gray ARGS="--fault $fault"
    done
}

part_redis_programs() {
    need python node tcl redis-programs
    step redis-listeners make test-redis ARGS='tcl-tracking redis-py-pubsub'
    step redis-programs make e2e-redis-programs
    step redis-jobs make e2e-redis-jobs
    step redis-reconnects make e2e-redis-reconnects
}

part_sqs_programs() {
    need python node awscli
    local target
    for target in sqs sqs-tools sqs-restarts sqs-fairness; do
        step "$target" make "e2e-$target"
    done
}

part_install() {
    need
    step install make test-install
    step bench-code make test-bench
}

part_oldest_rust() {
    need
    step oldest-rust make test-oldest-rust
}

part_compose() { compose compose-all; }

part_kubernetes_first() { kubernetes kubernetes-first stage-first; }
part_kubernetes_shared() { kubernetes kubernetes-shared stage-shared; }
part_kubernetes_own() { kubernetes kubernetes-own stage-own; }
part_kubernetes_last() { kubernetes kubernetes-last stage-last; }
part_kubernetes_from_7f1a9c18() { kubernetes from-7f1a9c18 from_7f1a9c18 7f1a9c18; }
part_kubernetes_from_38f53c1() { kubernetes from-38f53c1 from_38f53c1 38f53c1; }
part_kubernetes_from_d300cc9() { kubernetes from-d300cc9 from_d300cc9 d300cc9; }
part_kubernetes_from_7544b96() { kubernetes from-7544b96 'from_7544b96 stranded' 7544b96 d300cc9; }

# --- containers ---

# With CI_IN_DEBIAN, programs are built on the Debian of the images, whose C library is older than a hosted runner's.
BUILDER=(env)
[[ -z ${CI_IN_DEBIAN:-} ]] || BUILDER=(.ci/in-debian)
# The targets of the scenarios must not build them again on the host.
readonly MAKE_AS_BUILT=(make --old-file=build --old-file=operator)

# kubernetes STEP SCENARIOS [RELEASE...]: the scenarios get the programs of these releases.
kubernetes() {
    local name=$1 scenarios=$2 release options variables=(BINARIES=prebuilt)
    if [[ -n ${CI_SKIP_CONTAINERS:-} ]]; then
        skip "$name" 'another job runs them'
        return
    elif [[ -z ${KUBECONFIG:-} && (-z ${KUBE:-} || $EUID != 0) ]] && ! command -v kind >/dev/null; then
        skip "$name" 'KUBECONFIG names no cluster, and there is no kind'
        return
    fi
    step "build-$name" "${BUILDER[@]}" make build operator ASSERTIONS=1
    for release in "${@:3}"; do
        options=()
        # Only an upgrade of the charts needs that release's operator.
        [[ $scenarios != "from_$release" ]] || options=(--operator)
        step "build-$release" "${BUILDER[@]}" .ci/release-programs "${options[@]}" "$release"
        variables+=("PROGRAMS_${release^^}=${XDG_CACHE_HOME:-$HOME/.cache}/lockstep/releases/${release:0:7}")
    done
    step "$name" env "${variables[@]}" "${MAKE_AS_BUILT[@]}" e2e-kube ARGS="$scenarios"
}

# compose STEP [SCENARIOS]
compose() {
    if [[ -n ${CI_SKIP_CONTAINERS:-} ]]; then
        skip "$1" 'another job runs them'
        return
    fi
    step "build-$1" "${BUILDER[@]}" make build ASSERTIONS=1
    local scenarios=("${MAKE_AS_BUILT[@]}" e2e-compose ARGS="${2:-}")
    if [[ ! -x $DOCKER_UP ]] || docker info >/dev/null 2>&1; then
        step "$1" "${scenarios[@]}"
    else
        # shellcheck disable=SC2016 # the inner shell expands it
        step "$1" bash -c '"$0" && "$@"' "$DOCKER_UP" "${scenarios[@]}"
        "$DOCKER_UP" down
    fi
}
