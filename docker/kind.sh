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
    docker version --format '{{.Server.Version}}' >/dev/null || { echo 'no Docker engine answers: start it' >&2 && exit 1; }
}

# What the scenarios need.
need_kind() { need_programs docker kind kubectl helm; }

has_kind_cluster() { kind get clusters 2>/dev/null | grep -x "$1" >/dev/null; }

create_kind_cluster() {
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
