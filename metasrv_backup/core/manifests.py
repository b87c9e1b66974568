"""Manifests that a backup has, and that no owner wrote."""

from collections.abc import Mapping

from msgspec.structs import replace

from groundwork.core.ids import table_of
from groundwork.core.manifest import Manifest
from groundwork.core.table import Table


def with_epoch(manifest: Manifest, epoch: int) -> Manifest:
    """With the epoch under which its owner writes. That is a later one where the region was to move, and stayed."""
    return replace(manifest, epoch=max(manifest.epoch, epoch))


def empty_manifest(region_id: int, tables: Mapping[int, Table]) -> Manifest:
    """Of a region that never had an owner."""
    table = tables[table_of(region_id)].as_stored()
    return Manifest(region=region_id, version=0, epoch=0, owner="", nonce="", table=table)
