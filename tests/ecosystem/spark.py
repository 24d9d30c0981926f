"""Runs spark/count_words.py with PySpark and Klamm's Python package, which gets the binary under test."""

import os
import subprocess
import sys
from pathlib import Path

from kafka_clients import pinned
from running import PATIENCE

HERE = Path(__file__).resolve().parent
VERSION = pinned("spark", "pyspark")


def check(klamm: str, folder: Path) -> str:
    with open(folder / "log", "wb") as log:

        def run(*command: str | Path, **options) -> str:
            return subprocess.check_output(command, stderr=log, text=True, **options).strip()

        environment = Path(run(HERE / "../clients/environment", "spark"))
        jars, site = environment / "connector", folder / "site"
        maven = ["mvn", "--quiet", "--batch-mode", "--file", HERE / "spark/pom.xml", f"-Dspark.version={VERSION}"]
        subprocess.run([*maven, "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], stdout=log, check=True)
        wheel = run(sys.executable, HERE / "../../deploy/python/klamm_build.py", klamm, folder, "--uncompressed")
        run(environment / "bin/pip", "install", "--no-index", "--target", site, wheel)

        python = environment / "bin/python"
        variables = {"PYTHONPATH": str(site), "PYSPARK_PYTHON": str(python), "SPARK_LOCAL_IP": "127.0.0.1"}
        program = [python, HERE / "spark/count_words.py", jars, folder]
        return run(*program, cwd=folder, env=os.environ | variables, timeout=2 * PATIENCE).splitlines()[-1]
