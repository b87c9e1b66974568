"""What an operator is told about a journal or a snapshot that is not this replica's. It may be the only copy."""


def advice(found: str, configured: str) -> str:
    """Both are ids as `group_id` makes them: that in the file, and that of the configuration."""
    (cluster_id, held), (told_id, told) = _parts(found), _parts(configured)
    if cluster_id != told_id or held == told:
        return "Correct data_dir, node_id or cluster_id"
    differs = f"The folder is of generation {held}, and the configuration says {told}"
    if held > told:
        return (
            f"{differs}. If both other hosts came back and work in generation {told} with the disks that they had "
            f"last, and generation {held} has never served or used Kafka, move data_dir aside, and start with "
            f"an empty one. Otherwise keep the folder, and write `generation = {held}` into the configuration"
        )
    return (
        f"{differs}. Do not delete it: it may be the only copy. If this is a metasrv whose metadata were just "
        "exported, run `metactl meta import` here. Otherwise, if no host has a later generation, write "
        f"`generation = {held}` again, and repeat a `begin-again` that was interrupted. If both others run in "
        f"generation {told}, move data_dir aside, and start with an empty one. If one has yet to start after "
        "`begin-again`, move it aside, too, and start with the folder which that command made for this replica"
    )


def _parts(group: str) -> tuple[str, int]:
    cluster_id, _, generation = group.partition(".")
    return (cluster_id, int(generation)) if generation.isdecimal() else (group, 1)
