"""Builds the Dockerfile of new projects with buildah, on base images that are made here.

The base of the build borrows this machine's compilers. That of the result has only a few programs.
"""

import os
import re
import shlex
import shutil
from pathlib import Path

import pytest
from tools import IMAGE, ROOT, failure, new_project, run

CARGO_OPTIONS = """
build.jobs = {jobs}
source.crates-io.replace-with = "local"
source.local.directory = "/host/crates"
"""
# Starts a single encrypted member, and asks it with the image's other program.
SESSION = """
ledger /etc/ledger/member0.toml --hosts 127.0.0.1 --term-length 1m &
coracle describe /data/member0 --wait 60 && coracle shutdown /data/member0 && wait $!
"""


class Builder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.words = ["buildah", "--storage-driver=vfs", f"--root={path}/root"]
        self.environment = os.environ | {"BUILDAH_ISOLATION": "chroot", "TMPDIR": str(path)}
        sysroot = run("rustc", "--print=sysroot").strip()
        run("cargo", "vendor", "--offline", "--locked", path / "crates", cwd=ROOT)
        (path / "git").mkdir()
        mounts = {"usr": "/usr", "rust": sysroot, "crates": path / "crates", "git": path / "git"}
        self.volumes = [f"--volume={source}:/host/{name}:ro" for name, source in mounts.items()]
        self.add_base("rust:1-bookworm", self.compiler_root(), "/host/rust/bin")
        self.add_base("debian:bookworm-slim", self.small_root(), "/usr/local/bin")

    def buildah(self, *words: object) -> str:
        return run(*self.words, *words, env=self.environment, timeout=3600)

    def new_root(self, name: str) -> Path:
        root = self.path / name
        for directory in ["etc/ssl/certs", "etc/alternatives", "tmp", "usr/local/cargo"]:
            (root / directory).mkdir(parents=True)
        for link in ["bin", "lib", "lib64"]:
            (root / link).symlink_to(f"usr/{link}")
        return root

    def compiler_root(self) -> Path:
        root = self.new_root("compiler")
        for name in ["bin", "include", "lib", "lib64", "libexec"]:
            (root / "usr" / name).symlink_to(f"/host/usr/{name}")
        (root / "etc/alternatives/cc").symlink_to("/usr/bin/gcc")
        (root / "etc/ssl/certs/ca-certificates.crt").write_text("authorities\n")
        options = CARGO_OPTIONS.format(jobs=os.environ.get("CARGO_BUILD_JOBS", '"default"'))
        (root / "usr/local/cargo/config.toml").write_text(options)
        return root

    def small_root(self) -> Path:
        root = self.new_root("small")
        programs = [f"/usr/bin/{it}" for it in ["sh", "chmod", "install", "ls"]]
        needed = run("ldd", *programs, "/usr/bin/apt-get")
        loaders = re.findall(r"^\t(/\S+) \(", needed, re.MULTILINE)
        for file in {*programs, *loaders}:
            run("install", "-D", file, root / "usr" / file.removeprefix("/usr").lstrip("/"))
        # This machine may have them in a place where only its own loader looks.
        libraries = set(re.findall(r"=> (/\S+) \(", needed))
        run("install", "-D", f"--target-directory={root}/usr/lib", *libraries)
        return root

    def add_base(self, name: str, root: Path, programs: str) -> None:
        container = self.buildah("from", "scratch").strip()
        self.buildah("copy", container, root, "/")
        variables = [f"--env=PATH={programs}:/usr/bin", "--env=CARGO_HOME=/usr/local/cargo"]
        self.buildah("config", *variables, container)
        self.buildah("commit", "--rm", container, f"docker.io/library/{name}")

    def build(self, project: Path) -> str:
        """Takes the flags from the project's README. Returns a container of the image."""
        line = re.findall(r"docker build (.*) --push \.", (project / "README.md").read_text())[0]
        flags = ["--pull-never", "--build-arg=PROFILE=quick", *self.volumes, *shlex.split(line)]
        self.buildah("build", *flags, project)
        return self.buildah("from", "--pull-never", IMAGE).strip()


@pytest.fixture(scope="module")
def builder(tmp_path_factory: pytest.TempPathFactory) -> Builder:
    return Builder(tmp_path_factory.mktemp("builder"))


def small_repository(path: Path) -> Path:
    """Has the layout of Coracle's repository, and compiles in a second."""
    package = '[package]\nname = "{}"\nversion = "0.1.0"\nedition = "2024"\n'
    library = '[dependencies]\ncoracle = { path = "../coracle", version = "0.1.0" }\n'
    files = {
        "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["crates/*"]\n',
        "crates/coracle/Cargo.toml": package.format("coracle") + "[features]\ntestkit = []\n",
        "crates/coracle/src/lib.rs": 'pub const BUILD: &str = "first";',
        "crates/cli/Cargo.toml": package.format("coracle-cli") + library,
        "crates/cli/src/bin/coracle.rs": 'fn main() { print!("{}", coracle::BUILD) }',
    } | {f"{it}/file": "" for it in ["docs/monitoring", "examples", "tests", "xtask"]}
    for name, text in files.items():
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_text(text)
    run("cargo", "generate-lockfile", "--offline", cwd=path)
    return path


@pytest.mark.parametrize("source", ["path", "git", "packages"])
def test_each_source_gives_both_programs(builder: Builder, tmp_path: Path, source: str) -> None:
    repository = small_repository(tmp_path / "it's $HOME")
    place: object = repository
    if source == "git":
        git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com"]
        for words in [["init"], ["add", "."], ["commit", "--message=first"]]:
            run(*git, *words, cwd=repository)
        run(*git, "clone", "--bare", repository, builder.path / "git/coracle")
        place = "file:///host/git/coracle"
    elif source == "packages":
        flags = ["--workspace", "--no-verify", "--offline", "--target-dir", tmp_path]
        run("cargo", "package", *flags, cwd=repository)
        place = tmp_path / "package"
    project = new_project(tmp_path, f"--{source}", place)
    (project / "src/service.rs").write_text("")
    shutil.copy(repository / "crates/cli/src/bin/coracle.rs", project / "src/bin/node.rs")
    both = ["sh", "-c", "ledger; coracle"]
    assert builder.buildah("run", builder.build(project), *both) == "firstfirst"
    if source == "path":
        (repository / "crates/coracle/src/lib.rs").write_text('pub const BUILD: &str = "older";')
        os.utime(repository / "crates/coracle/src/lib.rs", (1, 1))
        assert builder.buildah("run", builder.build(project), *both) == "olderolder"


def test_a_build_without_the_context_pulls_no_image(builder: Builder, project: Path) -> None:
    words = [*builder.words, "build", "--pull-never", *builder.volumes, project]
    assert "Cargo.toml" in failure(*words, env=builder.environment)


def test_the_image_of_a_new_project_runs_a_member(builder: Builder, project: Path) -> None:
    container = builder.build(project)
    files = Path(builder.buildah("mount", container).strip())
    assert {it.name for it in (files / "usr/local/bin").iterdir()} == {"coracle", "ledger"}
    assert not [*files.rglob("*.key"), *files.rglob("helm.yaml"), *files.rglob("authority")]
    run("chown", "--recursive", 10001, project / "keys")
    keys = f"--volume={project}/keys:/keys:ro"
    assert "encryption required" in builder.buildah("run", keys, container, "sh", "-c", SESSION)
