# shellcheck shell=bash
# To be sourced: a Kubernetes of three workers in Docker.

# need_programs NAME...: exits, and says what to install, unless these and a Docker engine are there.
need_programs() {
    local program place missing=0
    while read -r program place; do
        [[ " $* " == *" $program "* ]] || continue
        command -v "$program" >/dev/null || { echo "$program is missing: install it from $place" >&2 && missing=1; }
    done <<'PROGRAMS'
docker https://docs.docker.com/engine/install
kind https://kind.sigs.k8s.io
kubectl https://kubernetes.io/docs/tasks/tools
helm https://helm.sh/docs/intro/install
PROGRAMS
    ((missing == 0)) || exit 1
    [[ " $* " != *' kind '* ]] || check_kind_version
    docker version --format '{{.Server.Version}}' >/dev/null || { echo 'no Docker engine answers: start it' >&2 && exit 1; }
}

# An older kind starts a Kubernetes before 1.30, which charts/install.yaml does not support.
check_kind_version() {
    [[ $(kind version) =~ ^kind\ v(0\.([0-9]+)[^ ]*) ]] && ((BASH_REMATCH[2] < 23)) || return 0
    echo "kind ${BASH_REMATCH[1]} is too old: install 0.23 or later from https://kind.sigs.k8s.io" >&2
    exit 1
}

# All machines of a cluster share the host's limits. These values are those of kind's page of known issues. It only warns,
# because an engine in a virtual machine has limits of its own.
check_inotify_limits() {
    local setting file
    for setting in max_user_instances=512 max_user_watches=524288; do
        file=${INOTIFY_LIMITS:-/proc/sys/fs/inotify}/${setting%=*}
        if [[ -r $file ]] && (($(cat "$file") < ${setting#*=})); then
            echo "warning: machines or pods of kind may fail with 'too many open files': sudo sysctl fs.inotify.$setting" >&2
        fi
    done
}

# What the scenarios need.
need_kind() { need_programs docker kind kubectl helm; }

has_kind_cluster() { kind get clusters 2>/dev/null | grep -x "$1" >/dev/null; }

create_kind_cluster() {
    check_inotify_limits
    kind create cluster --name "$1" --wait 120s --config - <<'CONFIG'
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes:
  - role: control-plane
  - role: worker
  - role: worker
  - role: worker
CONFIG
}
