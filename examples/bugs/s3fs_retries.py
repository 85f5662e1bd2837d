"""s3fs repeats requests that are not idempotent if their reply is lost. Both tests are expected to fail.

pip install s3fs==2026.9.0 'moto[server]'
"""

import pytest

moto_server = pytest.importorskip("moto.server")
s3fs = pytest.importorskip("s3fs")

PART_BYTES = 5 * 2**20


@pytest.fixture
def s3_link(link):
    server = moto_server.ThreadedMotoServer(ip_address="127.0.0.1", port=0)
    server.start()
    yield link(f"127.0.0.1:{server.get_host_and_port()[1]}")
    server.stop()


@pytest.fixture
def files(s3_link):
    return s3fs.S3FileSystem(key="test", secret="test", endpoint_url=f"http://{s3_link.address}")


def test_a_bucket_can_be_removed(s3_link, files):
    """The repeated `DELETE` finds no bucket, so `rmdir` raises `FileNotFoundError`."""
    files.mkdir("removed")
    with s3_link.cut("lose_replies", matching="DELETE /removed", reset=True):
        files.rmdir("removed")
    assert not files.exists("removed")


def test_an_upload_leaves_no_other_upload_open(s3_link, files):
    files.mkdir("uploads")
    with (
        s3_link.cut("lose_replies", matching="?uploads", reset=True),
        files.open("uploads/large", "wb", block_size=PART_BYTES) as file,
    ):
        file.write(bytes(PART_BYTES + 1))
    assert files.list_multipart_uploads("uploads") == []
