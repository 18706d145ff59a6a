"""Puts the program into the wheel.

`cargo xtask dist` names a built one in KBO_WHEEL_PROGRAM, which lies in a folder named after its platform. Otherwise
Cargo builds it.
"""

import os
import platform
import shutil
import subprocess
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# The programs for Linux are static, so they fit any C library.
TAGS = {
    "linux-x86_64": "manylinux2014_x86_64.musllinux_1_1_x86_64",
    "linux-aarch64": "manylinux2014_aarch64.musllinux_1_1_aarch64",
    "macos-aarch64": "macosx_15_0_arm64",
}


class ProgramHook(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if given := os.environ.get("KBO_WHEEL_PROGRAM"):
            program = Path(given)
            build_data["tag"] = f"py3-none-{TAGS[program.parent.name]}"
            folder = program.parent.parent
            for file in {folder / "SHA256SUMS", *folder.glob("linux-*/kbo")} - {program}:
                build_data["shared_data"][str(file)] = f"libexec/kbo/{file.relative_to(folder)}"
        else:
            program = self.compile()
            build_data["infer_tag"] = True
        build_data["pure_python"] = False
        build_data["shared_scripts"][str(program)] = "kbo"

    def compile(self) -> Path:
        if platform.system() == "Windows":
            raise SystemExit("kbo does not run on Windows itself; install it in WSL")
        if platform.system() == "Darwin":
            raise SystemExit("a wheel for macOS has to bring the programs for Linux; see docs/install.md#macos")
        if not shutil.which("cargo"):
            raise SystemExit("building kbo from a clone needs Rust; install it with rustup, or install a built wheel")
        root = Path(self.root, "target", "wheel")
        command = ["cargo", "install", "--locked", "--force", "--path", "kbo-cli", "--root", str(root)]
        subprocess.run(command, cwd=self.root, check=True)
        return root / "bin" / "kbo"
