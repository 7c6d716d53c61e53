# shellcheck shell=bash
# To be sourced by .ci/run: runs steps within a time limit, and counts their tests.
#
# Invariant: a test that did not run is a failure, unless its step names it in a line `SKIPPED ...` that .ci/skips.txt has.

# Seconds after which a step is stopped and fails, as do all that have not run. Parts outside `make ci` each get their own.
LIMIT=${CI_LIMIT:-5220}
# How long a step that is out of time may take to stop the processes that it started.
readonly GRACE=60
readonly SKIPS=${BASH_SOURCE[0]%/*}/skips.txt
# `count` reads make's messages.
export LANGUAGE=en

logs=$(mktemp -d)
readonly logs started=$((EPOCHSECONDS - SECONDS))
declare -A job_of=() began_at=() limit_of=()
passed=0 failed=0 skipped=0
summary=
# Why steps failed, repeated at the end: logs are often cut.
reasons=
trap 'rm -rf "$logs"' EXIT
# timeout gives each step a process group of its own, which Ctrl-C does not reach unless it is passed on.
trap 'kill -INT "${job_of[@]}" 2>/dev/null; wait; exit 130' INT TERM

is_listed() {
    local pattern
    while read -r pattern; do
        # shellcheck disable=SC2053 # it is a pattern
        [[ $pattern == '#'* || -z $pattern || $1 != $pattern ]] || return 0
    done <"$SKIPS"
    return 1
}

# count LOG CODE: how many passed, failed and were skipped in a step with this exit code. A step that prints no counts is
# one test. Exit code 77 means skipped; make exits with 2 instead, and names the code.
count() {
    local log=$1 code=$2 counts p f s
    if ((code != 0)) && tail -n 1 "$log" | grep -qE '^make(\[[0-9]+\])?: \*\*\* .* 77$'; then
        code=77
    fi
    counts=$(sed -nE 's/^([0-9]+) passed, ([0-9]+) failed, ([0-9]+) skipped$/\1 \2 \3/p' "$log" | tail -n 1)
    read -r p f s <<<"${counts:-0 0 0}"
    case $code in
        0) if [[ -z $counts ]]; then p=1; elif ((p + f + s == 0)); then f=1; fi ;;
        77) ((s > 0)) || s=1 ;;
        *) ((f > 0)) || f=1 ;;
    esac
    echo "$p $f $s"
}

# The first lines of a step's output that tell of a failure, and its last ones.
excerpt() {
    {
        grep --max-count 8 -E '^ *(FAIL|SKIPPED|ERROR|[Ee]rror|violation:|drill .* failed|the drill could not|a node panicked)' "$1"
        tail -n 8 "$1"
    } | cut -c 1-500 | sed 's/^/| /'
}

# record NAME CODE SECONDS
record() {
    local name=$1 log=$logs/$1 p f s listed=0 unlisted=0 line
    read -r p f s <<<"$(count "$log" "$2")"
    while read -r line; do
        if is_listed "$line"; then
            listed=$((listed + 1))
        else
            unlisted=$((unlisted + 1))
        fi
    done < <(sed -n 's/^SKIPPED //p' "$log")
    ((s >= listed + unlisted)) || s=$((listed + unlisted))
    if ((s > listed)); then
        echo "FAILED: $((s - listed)) skipped, and .ci/skips.txt gives no reason" | tee -a "$log"
        f=$((f + s - listed)) s=$listed
    fi
    passed=$((passed + p)) failed=$((failed + f)) skipped=$((skipped + s))
    summary+=$(printf '%-27s %5d s  passed: %d, failed: %d, skipped: %d' "$name" "$3" "$p" "$f" "$s")$'\n'
    ((f == 0)) || reasons+=$'\n'"=== $name failed"$'\n'$(excerpt "$log")$'\n'
}

# begin NAME COMMAND...: starts a step in the background. It gets the rest of the run's time, or STEP_LIMIT seconds if fewer.
begin() {
    local name=$1 limit=$((SECONDS < LIMIT ? LIMIT - SECONDS : 1))
    shift
    ((SECONDS < LIMIT)) || set -- bash -c 'exit 124'
    ((limit <= ${STEP_LIMIT:-$limit})) || limit=$STEP_LIMIT
    : >"$logs/$name"
    env --default-signal=INT,QUIT timeout --signal=INT --kill-after="$GRACE" "$limit" \
        "$@" </dev/null >>"$logs/$name" 2>&1 &
    job_of[$name]=$! began_at[$name]=$SECONDS limit_of[$name]=$limit
}

# finish NAME: shows a step's output until it ends, and counts it.
finish() {
    local name=$1 code viewer
    printf '\n=== %s (after %d s)\n' "$name" "${began_at[$name]}"
    tail --lines +1 --follow --sleep-interval 0.2 --pid "${job_of[$name]}" "$logs/$name" &
    viewer=$!
    wait "${job_of[$name]}"
    code=$?
    wait "$viewer"
    unset "job_of[$name]"
    ((code != 124)) || echo "FAILED: out of time: this step had ${limit_of[$name]} s of the run's $LIMIT" | tee -a "$logs/$name"
    # A step in the background may have ended long ago, when it last wrote.
    record "$name" "$code" "$(($(stat --format %Y "$logs/$name") - started - ${began_at[$name]}))"
}

# Finishes the steps that still run in the background.
finish_all() {
    local name
    for name in "${!job_of[@]}"; do
        finish "$name"
    done
}

# step NAME COMMAND...
step() {
    begin "$@"
    finish "$1"
}

# skip NAME REASON
skip() {
    printf '\n=== %s\n' "$1"
    echo "SKIPPED $1: all scenarios ($2)" | tee "$logs/$1"
    record "$1" 77 0
}

# Sums up, and fails if anything has.
conclude() {
    printf '%s\n%s\n%d passed, %d failed, %d skipped\n' "$reasons" "$summary" "$passed" "$failed" "$skipped"
    ((failed == 0))
}
