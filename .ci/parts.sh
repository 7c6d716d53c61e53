# shellcheck shell=bash disable=SC2034,SC2154 # .ci/run uses the lists, and sets `parts`
# To be sourced by .ci/run: the parts of `make ci`, `ci-full` and `ci-release`. Each builds what it needs, so it can run alone.
#
# Invariant: no test is in two parts of `make ci`.

# For every change.
readonly CI_PARTS=(tests bindings simulation lints drills kubernetes)
# Every night. Together they may take five hours on two cores, without their builds.
readonly FULL_PARTS=(model-check new-seeds more-drills long-drills gray-nodes full-nodes ports redis-programs sqs-programs
    kubernetes-shared compose-core {kubernetes,compose}-from-46cadaa1)
# For a release, beside the other two lists.
readonly RELEASE_PARTS=(model-cases crowded-nodes large-nodes churn redis-reconnects sqs-fairness install bench-code
    compose kubernetes-{first,own,last})

# In the foreground, where sudo can ask for a password. If this fails, so does the step that needs the package.
need() { .ci/setup.sh build "$@"; }

# --- make ci ---

part_tests() {
    need python node java chromium faults go micromamba
    step test make test
    [[ " ${parts[*]} " != *' lints '* ]] || begin_rust_lints
    step test-rest make test-rest
}

# These only compile, so they get the processor time that tests leave while they wait for clusters.
begin_rust_lints() {
    [[ -z ${began_at[lint-rust]:-} ]] || return 0
    begin lint-rust nice -n 19 make lint-rust
    begin deny nice -n 19 make deny
}

part_bindings() {
    need python node java
    step bindings make test-bindings
}

# Fixed seeds, so that a failure repeats. They take about two minutes on a slow machine, and fewer of them are a failure.
part_simulation() {
    need
    step build-simulation make simulator
    STEP_LIMIT=480 step simulation make simulate ARGS='--seed 1 --count 16 --seconds 360'
}

part_lints() {
    need python node go java shellcheck
    local language
    for language in python go java js typescript shell; do
        step "lint-$language" make "lint-$language"
    done
    begin_rust_lints
}

part_drills() {
    need faults python
    step drills make e2e ARGS=core
    step full make e2e-full ARGS='--mib 256 --kinds lists --skip replacement'
}

part_kubernetes() {
    # Before the containers start: priorities do not count between control groups.
    finish_all
    kubernetes kubernetes core
}

# --- make ci-full ---

part_model_check() {
    step model-check make check-model
    step fuzz make fuzz SECONDS=300
}

part_new_seeds() {
    need python micromamba
    step new-seeds make simulate ARGS='--count 100 --seconds 1800 --keep-going'
    step reverted-fixes make test ARGS='--test campaign -- reverted_fixes::'
}

part_more_drills() {
    need faults python
    step more-drills make e2e ARGS=more
    step upgrade make drill NAME=upgrade
}

part_long_drills() {
    need faults go python
    step jobs make e2e-jobs
    step model-based make drill NAME=model ARGS='--cycles 30'
    step flood make drill NAME=flood ARGS='--cycles 20'
    local name
    for name in evict reclaim topic-rate; do
        step "$name" make drill NAME="$name"
    done
}

part_gray_nodes() {
    need faults
    step gray make drill NAME=gray
    local fault
    for fault in slow-links slow-syncs slow-cpu; do
        step "$fault" make drill NAME=gray ARGS="--fault $fault"
    done
}

# The goals of e2e/full refer to the optimized build.
part_full_nodes() {
    need python
    step full-nodes make e2e-full ASSERTIONS=0 ARGS='--kinds state'
}

part_ports() {
    need python node tcl micromamba
    # Each has one client at a time, and mostly waits.
    begin sqs make test-sqs ARGS='moto kombu'
    step redis make test-redis ARGS='tcl redis-py django'
    finish sqs
}

part_redis_programs() {
    need python node go java tcl redis-programs micromamba
    step redis-listeners make test-redis ARGS='tcl-tracking redis-py-pubsub'
    step redis-programs make e2e-redis-programs
    step redis-jobs make e2e-redis-jobs
}

part_sqs_programs() {
    need python node go java awscli micromamba
    local target
    for target in sqs sqs-tools sqs-restarts; do
        step "$target" make "e2e-$target"
    done
}

part_kubernetes_shared() { kubernetes kubernetes-shared stage-shared; }
part_compose_core() { compose compose-core core; }
part_kubernetes_from_46cadaa1() { kubernetes from-46cadaa1 from_46cadaa1 46cadaa1; }
part_compose_from_46cadaa1() { compose compose-from-46cadaa1 from_46cadaa1 46cadaa1; }

# --- make ci-release ---

part_model_cases() { step model-cases make test-model; }

part_crowded_nodes() {
    need python
    step crowded-nodes make e2e-full ASSERTIONS=0 ARGS='--kinds clients'
    step with-ballast make e2e-full ASSERTIONS=0 ARGS='--kinds clients --ballast 50 --skip restart replacement'
}

part_large_nodes() {
    need python micromamba
    step large-nodes make e2e-full ASSERTIONS=0 ARGS='--mib 512 max --kinds large'
    step lru make e2e-full ASSERTIONS=0 ARGS='--kinds lru'
    step sizes make e2e-full ASSERTIONS=0 ARGS=sizes
}

part_churn() {
    need python
    step churn make e2e-full ASSERTIONS=0 ARGS='churn --minutes 35'
}

part_redis_reconnects() {
    need python node go java redis-programs micromamba
    step redis-reconnects make e2e-redis-reconnects
}

part_sqs_fairness() {
    need python
    step sqs-fairness make e2e-sqs-fairness
}

part_install() {
    need
    step install make test-install
}

part_bench_code() {
    need
    step bench-code make test-bench
}

part_compose() { compose compose-all; }

part_kubernetes_first() { kubernetes kubernetes-first stage-first; }
part_kubernetes_own() { kubernetes kubernetes-own stage-own; }
part_kubernetes_last() { kubernetes kubernetes-last stage-last; }

# --- containers ---

# With CI_IN_DEBIAN, programs are built on the Debian of the images, whose C library is older than a hosted runner's.
BUILDER=(env)
[[ -z ${CI_IN_DEBIAN:-} ]] || BUILDER=(.ci/in-debian)
# The targets of the scenarios must not build them again on the host.
readonly MAKE_AS_BUILT=(make --old-file=build --old-file=operator)

# programs_of RELEASE: the variable that names the directory which .ci/release-programs fills.
programs_of() { echo "PROGRAMS_${1^^}=${XDG_CACHE_HOME:-$HOME/.cache}/lockstep/releases/${1:0:7}"; }

# kubernetes STEP SCENARIOS [RELEASE]: the scenarios get the programs of that release.
kubernetes() {
    local name=$1 scenarios=$2 release=${3:-} variables=(BINARIES=prebuilt)
    if [[ -n ${CI_SKIP_CONTAINERS:-} ]]; then
        skip "$name" 'another job runs them'
        return
    elif [[ -z ${KUBECONFIG:-} && (-z ${KUBE:-} || $EUID != 0) ]] && ! command -v kind >/dev/null; then
        skip "$name" 'KUBECONFIG names no cluster, and there is no kind'
        return
    fi
    step "build-$name" "${BUILDER[@]}" make build operator ASSERTIONS=1
    if [[ -n $release ]]; then
        step "build-$release" "${BUILDER[@]}" .ci/release-programs --operator --load "$release"
        variables+=("$(programs_of "$release")")
    fi
    step "$name" env "${variables[@]}" "${MAKE_AS_BUILT[@]}" e2e-kube ARGS="$scenarios"
}

# compose STEP [SCENARIOS [RELEASE]]: likewise.
compose() {
    local release=${3:-} variables=()
    if [[ -n ${CI_SKIP_CONTAINERS:-} ]]; then
        skip "$1" 'another job runs them'
        return
    fi
    step "build-$1" "${BUILDER[@]}" make build ASSERTIONS=1
    if [[ -n $release ]]; then
        step "build-$release" "${BUILDER[@]}" .ci/release-programs --load "$release"
        variables+=("$(programs_of "$release")")
    fi
    local scenarios=(env "${variables[@]}" "${MAKE_AS_BUILT[@]}" e2e-compose ARGS="${2:-}")
    if [[ ! -x $DOCKER_UP ]] || docker info >/dev/null 2>&1; then
        step "$1" "${scenarios[@]}"
    else
        # shellcheck disable=SC2016 # the inner shell expands it
        step "$1" bash -c '"$0" && "$@"' "$DOCKER_UP" "${scenarios[@]}"
        "$DOCKER_UP" down
    fi
}
