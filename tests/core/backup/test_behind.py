"""The log behind the files of a backup: which pieces of it go on without a gap, and where regions went."""

from msgspec.structs import replace

from groundwork.core.ids import Lane, first_token
from groundwork.core.manifest import Manifest, Stay
from groundwork.core.table import Schema, Table
from metasrv_backup.core.behind import Piece, behind_files, piece_of, stays_of, up_to, without_gaps
from metasrv_backup.core.documents import Move

LANE = Lane("dn-1", 5, 0)


def _pieces(*of: tuple[int, int, int]) -> list[Piece]:
    return [Piece(LANE, *one, 0) for one in of]


def test_a_piece_is_what_its_name_says() -> None:
    """Both ways."""
    piece = Piece(LANE, 7, 12, 1766178943000, 1766178942204)
    assert (
        piece.key == "log/dn-1/0000000000000005/0/00000000000000000007-00000000000000000012-1766178943000-1766178942204"
    )
    assert piece_of(piece.key) == piece


def test_there_is_never_a_hole() -> None:
    """It ends at the first gap; pieces of two processes overlap."""
    [a, b, overlaps, c, behind_a_gap] = _pieces((1, 5, 10), (5, 8, 20), (6, 9, 25), (9, 12, 30), (13, 20, 40))
    of = [behind_a_gap, c, overlaps, b, a]
    assert without_gaps(of, 2) == [a, b, overlaps, c]
    assert without_gaps(of, 12) == []
    assert without_gaps(of, 13) == [behind_a_gap]


A, B, C = (Stay(Lane(f"dn-{n}", 5, 0), 10 * n, start=1, end=None, covered=1) for n in (1, 2, 3))


def _manifest(*stays: Stay) -> Manifest:
    return Manifest(
        region=1, version=1, epoch=10, owner="", nonce="", table=Table(1, "cpu", Schema(1, ())), stays=stays
    )


def test_a_region_is_followed_from_owner_to_owner() -> None:
    """As far as each step is known: what is behind one that nobody saw has no beginning."""
    to_b = Move(1, 20, (replace(A, end=40), B))
    to_c = Move(1, 30, stays_of([_manifest(replace(B, covered=7)), _manifest(C)]))
    assert to_c.stays == (replace(B, end=7, covered=7), C), "files had all of B when C came, so C does not name it"
    log = ((A.lane, 30),)

    def found(*moves: Move) -> tuple[int, tuple[Stay, ...]]:
        behind = behind_files(_manifest(A), log, moves)
        assert behind is not None
        return behind.epoch, behind.stays

    first = replace(A, covered=30)
    assert found(to_c, to_b) == (30, (replace(first, end=40), replace(B, end=7), C))
    assert found(to_b) == (20, (replace(first, end=40), B))
    assert found(to_c) == (10, (first,))
    assert behind_files(_manifest(C), log, [to_b]) is None


def test_nothing_comes_back_from_behind_the_moment() -> None:
    """Where a lane ends before the region left it, the next owner's rows are later, whatever its clock says."""
    manifest = _manifest(replace(A, end=40), B)
    assert up_to(manifest, {A.lane: 39}).stays == (A,)
    assert up_to(manifest, {A.lane: 40, B.lane: 3}) == manifest


def test_a_new_generation_does_not_cut_off_what_was_copied() -> None:
    """P1: it began from an older state, so it ends the stay early. Only the backups have the rows behind that."""
    again = Move(1, first_token(2), (replace(A, end=20), replace(B, epoch=first_token(2))))
    assert behind_files(_manifest(A), ((A.lane, 1),), [again]) == _manifest(A)
