"""The scripts that build, push and install images, with stand-ins for Docker, kind and kubectl."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
NAMES = ["lockstep-cli", "lockstep-node", "lockstep-operator"]
STAND_IN = """#!/bin/sh
echo "${0##*/} $*" >>calls
case "$*" in
    *Server.Arch*) echo linux/arm64 ;;
    version*) echo 28.0.0 ;;
    *'{{.Id}}'*) echo "sha256:$IMAGE_ID" ;;
    build\\ *) echo 'Compiling lockstep-model' ;;
    push*operator*) exit "${LAST_PUSH_STATUS:-0}" ;;
    *'apply -f -') cat >applied.yaml ;;
esac
"""


@pytest.fixture
def checkout(tmp_path):
    root = tmp_path / "a checkout"
    for folder in ("docker", "charts", "examples/kubernetes"):
        shutil.copytree(ROOT / folder, root / folder, ignore=shutil.ignore_patterns("prebuilt", "secrets", ".env*"))
    shutil.copy(ROOT / "Cargo.toml", root)
    (root / "bin").mkdir()
    for name in ("docker", "kind", "kubectl"):
        (root / "bin" / name).write_text(STAND_IN)
        (root / "bin" / name).chmod(0o755)
    return root


def run(checkout, script, **variables):
    (checkout / "calls").write_text("")
    env = {"PATH": f"{checkout}/bin:{os.environ['PATH']}", **variables}
    return subprocess.run(
        [checkout / "docker" / script], cwd=checkout, env=env, capture_output=True, text=True, check=False
    )


def calls(checkout, prefix):
    return "\n".join(line for line in (checkout / "calls").read_text().splitlines() if line.startswith(prefix))


def images(text):
    return set(re.findall(r"[\w.:/-]*lockstep-(?:node|cli|operator):[\w.-]+", text))


def test_a_build_shows_progress(checkout):
    assert run(checkout, "images").stdout.count("Compiling") == len(NAMES)
    assert "--quiet" not in calls(checkout, "docker build ")


def test_all_images_share_one_light_stage():
    dockerfiles = [(ROOT / f"docker/{name}.Dockerfile").read_text() for name in ("node", "cli", "operator")]
    stages = [
        re.findall(r"^ARG RUST_VERSION=.*?$|^FROM \S+ AS light$.*?\n\n", text, re.M | re.S) for text in dockerfiles
    ]
    assert "docker/compile-light" in stages[0][1]
    assert stages == [stages[0]] * len(NAMES)


@pytest.mark.parametrize(
    ("script", "chosen", "built"),
    [
        ("kind-up", "", "light"),
        ("kind-up", "source", "source"),
        ("images", "", "source"),
        ("push", "", "source"),
        ("push", "light", "light"),
    ],
)
def test_only_trying_it_out_defaults_to_the_light_build(checkout, script, chosen, built):
    assert run(checkout, script, REGISTRY="localhost:5000", BINARIES=chosen).returncode == 0
    assert re.findall(r"BINARIES=(\w*)", calls(checkout, "docker build ")) == [built] * len(NAMES)


def test_compose_defaults_to_the_light_build():
    settings = (ROOT / "docker/docker-compose.yml").read_text() + (ROOT / "docker/.env.example").read_text()
    assert set(re.findall(r"(?:BINARIES:-|^BINARIES=)(\w+)", settings, re.M)) == {"light"}
    environment = {"PATH": os.environ["PATH"], "HOME": str(Path.home())}
    recipe = subprocess.check_output(["make", "-n", "compose-up"], cwd=ROOT, env=environment, text=True)
    assert recipe.startswith("BINARIES='light' docker/images ")


def test_push_names_its_platform_its_time_and_the_light_build_before_it_compiles(checkout):
    before, _ = run(checkout, "push", REGISTRY="localhost:5000").stdout.split("Compiling", 1)
    assert re.search(r"linux/arm64.*DOCKER_DEFAULT_PLATFORM.*an hour.*make push BINARIES=light", before, re.S)


def test_dist_names_its_time_and_the_light_build_before_it_compiles(checkout):
    (checkout / ".ci").mkdir()
    shutil.copy(ROOT / ".ci/dist", checkout / ".ci")
    (checkout / "bin/cargo").write_text("#!/bin/sh\necho Compiling\nexit 1\n")
    (checkout / "bin/cargo").chmod(0o755)
    environment = {"PATH": f"{checkout}/bin:{os.environ['PATH']}", "HOME": str(checkout)}
    command = [checkout / ".ci/dist", checkout / "target/release", "programs"]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert re.search(r"an hour.*make dist BINARIES=light.*Compiling", result.stdout, re.S)


def test_manifests_name_the_pushed_images(checkout):
    result = run(checkout, "push", REGISTRY="localhost:5000/a-b/c/", TAG="1.10")
    assert "kubectl apply -f dist/install.yaml" in result.stdout, result.stderr
    pushed = images(calls(checkout, "docker push"))
    assert pushed == {f"localhost:5000/a-b/c/{name}:1.10" for name in NAMES}
    assert images((checkout / "dist/install.yaml").read_text()) == pushed
    assert images((checkout / "dist/application.yaml").read_text()) == {"localhost:5000/a-b/c/lockstep-cli:1.10"}


def test_a_failed_push_writes_no_manifests(checkout):
    result = run(checkout, "push", REGISTRY="localhost:5000", LAST_PUSH_STATUS="1")
    assert result.returncode == 1
    assert "docker login" in result.stderr
    assert not (checkout / "dist").exists()


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("REGISTRY", ""),
        ("REGISTRY", "https://localhost"),
        ("REGISTRY", "localhost/Team"),
        ("REGISTRY", "localhost/team:v1"),
        ("TAG", "feature/x"),
        ("BINARIES", "prebuild"),
    ],
)
def test_bad_input_is_refused_before_the_build(checkout, variable, value):
    result = run(checkout, "push", **{"REGISTRY": "localhost:5000", variable: value})
    assert result.returncode != 0
    assert result.stderr.startswith(f"{variable}=")
    assert calls(checkout, "docker") == ""


@pytest.mark.parametrize(
    ("script", "manifest", "delivery"),
    [("push", "dist/install.yaml", "docker push"), ("kind-up", "applied.yaml", "kind load")],
)
def test_only_changed_images_get_new_names(checkout, script, manifest, delivery):
    def installed(image_id):
        result = run(checkout, script, REGISTRY="localhost:5000", IMAGE_ID=image_id)
        assert result.returncode == 0, result.stderr
        named = images((checkout / manifest).read_text())
        assert len(named) == len(NAMES)
        assert named <= images(calls(checkout, delivery))
        assert calls(checkout, "kubectl") == calls(checkout, "kubectl --context kind-lockstep ")
        return named

    first = installed("a")
    assert installed("a") == first
    assert installed("b").isdisjoint(first)


def test_a_program_that_does_not_start_is_refused_with_a_remedy(tmp_path):
    program = tmp_path / "usr/local/bin/lockstepctl"
    program.parent.mkdir(parents=True)
    program.write_text("#!/bin/sh\necho 'GLIBC_2.39 not found' >&2\nexit 1\n")
    result = subprocess.run(
        [ROOT / "docker/runtime-root", tmp_path, program.name], capture_output=True, text=True, check=False
    )
    assert result.returncode == 1
    assert "GLIBC_2.39" in result.stderr
    assert "BINARIES=prebuilt" in result.stderr


def test_an_older_checkout_is_compiled_where_it_differs(tmp_path):
    source, copies = tmp_path / "src", tmp_path / "copies"
    source.mkdir()

    def build(files):
        for name, content in files.items():
            (source / name).write_text(content)
            os.utime(source / name, (1000, 1000))
        subprocess.run([ROOT / "docker/sync-mtimes", copies], cwd=source, check=True)

    build({"same.rs": "a", "edited one.rs": "b"})
    for copy in copies.iterdir():
        os.utime(copy, (2000, 2000))
    build({"same.rs": "a", "edited one.rs": "c"})
    assert (source / "same.rs").stat().st_mtime == 2000
    assert (source / "edited one.rs").stat().st_mtime > 2000
