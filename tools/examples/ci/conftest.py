"""Loads the pytest plugin from the source tree, so that these examples also run there without the wheel.

Do not copy this file. `uo2cb examples ci/conftest.py` prints the whole plugin as one file for your own tests.
"""

import importlib
import sys
from pathlib import Path

import pytest


def pytest_configure(config: pytest.Config) -> None:
    # An installed wheel comes earlier in the search path.
    sys.path.append(str(Path(__file__).resolve().parents[2] / "python"))
    plugin = importlib.import_module("uo2cb.plugin")
    if not config.pluginmanager.is_registered(plugin):
        config.pluginmanager.register(plugin)
