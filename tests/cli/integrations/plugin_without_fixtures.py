import pytest


class Item(pytest.Item):
    def runtest(self):
        pass


class File(pytest.File):
    def collect(self):
        yield Item.from_parent(self, name="own")


def pytest_collect_file(parent, file_path):
    if file_path.suffix == ".own":
        return File.from_parent(parent, path=file_path)
