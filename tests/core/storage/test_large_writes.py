"""A large write is the same message to the library of protobuf and to our own code, which does not copy its batch."""

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given, settings
from hypothesis import strategies as st

from groundwork.core.large_writes import ALIGNED, LARGE_BYTES, LargeRequest, LargeWrite, decode_request, encode_large
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.effort import examples

U32, U64 = st.integers(0, 2**32 - 1), st.integers(0, 2**64 - 1)
WRITES = st.builds(
    pb.RegionWrite, region_id=U64, epoch=U64, schema_version=U32, rows=U32, deletes=st.booleans(), within_ms=U32
)
TARGETS = st.builds(pb.Target, cluster_id=st.text(max_size=40), node_id=st.text(max_size=140), incarnation=U64)
REQUESTS = st.builds(pb.WriteRequest, target=TARGETS, writes=st.tuples(WRITES), sender=U64, round=U32)
# Around 2 MiB a length takes one byte more.
BATCHES = st.builds(
    lambda base, more: b"*" * (base + more), st.sampled_from([LARGE_BYTES, 2**21 - 60]), st.integers(0, 70)
)


def _told(request: pb.WriteRequest | LargeRequest) -> object:
    writes = [[getattr(write, name) for name in LargeWrite._fields] for write in request.writes]
    return request.target, request.sender, request.round, [[*w[:4], bytes(w[4]), *w[5:]] for w in writes]


def test_it_has_all_fields_of_the_messages() -> None:
    assert {*LargeWrite._fields} == {*pb.RegionWrite.DESCRIPTOR.fields_by_name}
    assert {*LargeRequest._fields} == {*pb.WriteRequest.DESCRIPTOR.fields_by_name}


@settings(max_examples=examples(50))
@given(REQUESTS, BATCHES)
@pytest.mark.slow
def test_both_read_what_both_make(request: pb.WriteRequest, batch: bytes) -> None:
    """So frontends and datanodes of the last release work with these."""
    raw = encode_large(request, batch)
    request.writes[0].batch = batch
    found = decode_request(raw)
    assert _told(found) == _told(pb.WriteRequest.FromString(raw)) == _told(request)
    assert isinstance(found, LargeRequest) and found.writes[0].batch.obj is raw
    assert (len(raw) - len(batch)) % ALIGNED == 0
    assert _told(decode_request(request.SerializeToString())) == _told(request)
    request.writes.add(region_id=1, batch=b"another")
    assert _told(decode_request(raw + pb.WriteRequest(writes=request.writes[1:]).SerializeToString())) == _told(request)


def test_a_batch_that_lies_askew_is_copied() -> None:
    """Arrow must not look at numbers that do not begin at a multiple of their size."""
    for length in range(1, 1 + ALIGNED):
        write = pb.RegionWrite(batch=bytes(LARGE_BYTES))
        raw = pb.WriteRequest(target=pb.Target(node_id="n" * length), writes=[write]).SerializeToString()
        assert isinstance(decode_request(raw), LargeRequest) == ((len(raw) - LARGE_BYTES) % ALIGNED == 0)


@pytest.mark.slow
@settings(max_examples=examples(200))
@given(REQUESTS, st.integers(0, 250), st.binary(max_size=3), st.integers(0, 3))
def test_both_think_the_same_of_a_damaged_message(request: pb.WriteRequest, at: int, put: bytes, cut: int) -> None:
    whole = encode_large(request, bytes(LARGE_BYTES))
    raw = whole[:at] + put + whole[at + cut :]
    try:
        expected = _told(pb.WriteRequest.FromString(raw))
    except DecodeError:
        with pytest.raises(DecodeError):
            decode_request(raw)
    else:
        assert _told(decode_request(raw)) == expected
