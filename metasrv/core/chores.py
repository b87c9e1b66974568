"""Findings about work that is easily forgotten: upgrades, settings, certificates and backups."""

import re
from collections.abc import Iterator, Mapping

from groundwork.core.levels import FIRST_RELEASE
from groundwork.core.words import counted
from groundwork.protos.metasrv.v1 import admin_pb2
from metasrv.core.cures import Finding
from metasrv.core.replicated.audit import listed, regions_said
from metasrv.core.sites import AWAY

DAY_S = 24 * 3600
BACKUP_AGE_S, PROOF_AGE_S = 2 * DAY_S, 8 * DAY_S  # a nightly one that failed once, and a weekly one
LOG_AGE_S = 600  # a follower copies it each second
RENEW_S = 30 * DAY_S
AUTHORITY = "an authority"  # among those whose certificates end
UNTOLD_BY_STORES = "0.5.0"  # the last release whose stores do not say which one they are
_RELEASE = re.compile(r"\d[\w.+]{0,39}", re.ASCII)  # whoever sends another name of one is not quoted


def of_releases(status: admin_pb2.StatusReply, of_stores: Mapping[str, str]) -> Iterator[Finding]:
    """An upgrade that has not reached every program. `of_stores` is what each store says that it runs."""
    told = [(r.node_id, r.release or FIRST_RELEASE) for r in status.replicas if r.reachable]
    told += [(f.node_id, f.release) for r in status.replicas for f in r.frontends]
    told += [(n.node_id, n.release) for n in status.nodes if n.status not in AWAY]
    told += [(name, release or UNTOLD_BY_STORES) for name, release in of_stores.items()]
    runs = {name: release for name, release in told if _RELEASE.fullmatch(release)}
    newest = max(runs.values(), key=_in_order, default="")
    old = sorted(name for name, release in runs.items() if release != newest)
    if old:
        said = listed([f"{name} runs {runs[name]}" for name in old])
        yield Finding(
            f"the upgrade to {newest} is not over: {said}, without what was mended since",
            f"install {newest} on each of these hosts, and restart what runs there",
            "later",
        )


def _in_order(release: str) -> list[int]:
    """0.10 is newer than 0.9."""
    return [int(number) for number in re.findall(r"\d+", release)]


def of_settings(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """Changed in some night, and easily forgotten."""
    for name, value in sorted(status.settings.items()):
        cure = f"`metactl set {name} default` brings back that of metasrv.toml"
        yield Finding(f"{name} is {value:.10g}, as an operator set it", cure, "later")


def of_configured(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """Whoever leads next has the whole cluster do as its own file says."""
    for replica in status.replicas:
        if replica.has_another_store:
            yield Finding(
                f"{replica.node_id} has another object store than the datanodes and the other replicas",
                "correct `object_store` in its metasrv.toml and restart it, or mend its mount, link or address",
            )
    shown = {replica.node_id: replica.configured for replica in status.replicas if replica.configured}
    for name in sorted({name for settings in shown.values() for name in settings}):
        values = {node_id: settings[name] for node_id, settings in shown.items() if name in settings}
        if len(set(values.values())) > 1:
            said = ", ".join(f"{value:.10g} for {node_id}" for node_id, value in sorted(values.items()))
            yield Finding(
                f"{name} is not the same in every metasrv.toml: {said}",
                "make it the same, and restart these replicas one after the other",
                "later",
            )


def told_ends_s(status: admin_pb2.StatusReply) -> dict[str, float]:
    """What programs say themselves of their certificates."""
    ends_s = {replica.node_id: replica.certificate_end_s for replica in status.replicas}
    ends_s |= {one.node_id: one.certificate_end_s for replica in status.replicas for one in replica.frontends}
    return {whose: float(end_s) for whose, end_s in ends_s.items() if end_s}


def of_certificates(shown: Mapping[str, float | str], now_s: float) -> Iterator[Finding]:
    """By whose it is: when it ends, or why it was refused."""
    for whose, why in shown.items():
        if isinstance(why, str):
            cure = "sign it anew, with its host on it and by the authority that all have (deploy/certificates.md)"
            if "issuer" in why or "signature" in why:
                cure = f"if there is a new authority, see that your authority.pem or access token has it. Else {cure}"
            elif "mismatch" in why:
                cure = f"if its address leads to another host now, correct the name server or /etc/hosts. Else {cure}"
            elif "not yet valid" in why:
                cure = "look at the clock here, and where it was signed. If that one was ahead, set it and sign anew"
            yield Finding(f"the certificate of {whose} is not good: {why}", cure, "down")
    for end_s, whose in sorted((end_s, whose) for whose, end_s in shown.items() if not isinstance(end_s, str)):
        if end_s < now_s + RENEW_S:
            days = (end_s - now_s) / DAY_S
            when = f"ends in {days:,.1f} days" if days > 0 else "has ended"
            cure = "`metactl pki renew`, then copy the files to where the old ones are"
            if whose == AUTHORITY:
                cure = (
                    "no certificate below it works beyond that: change to a new authority (deploy/certificates.md), and"
                    " then take the old one out of all files. If it is an intermediate one, have all certificates"
                    " signed anew"
                )
            yield Finding(f"the certificate of {whose} {when}", cure, "later" if days > 0 else "down")


def of_backups(status: admin_pb2.StatusReply, now_s: float) -> Iterator[Finding]:
    if not status.tables:
        return
    ended_s = {last.kind: last.ended_wall_ms / 1000 for last in status.backups}
    wrong = {last.kind: last.incomplete for last in status.backups if last.incomplete}
    if "sites" in wrong:
        said = "it is not proven that the loss of each site would be borne"
        yield Finding(
            said, "`metactl proof PLACE --sites` says why; with only one site, `metactl stop-expecting sites`"
        )
    if "proof" in wrong:
        said = f"the last proof of a backup found {counted(wrong['proof'], 'fault')}: see its output, or PLACE/proofs"
        yield Finding(said, "`metactl backup create PLACE`, then `metactl proof PLACE`")
    if "backup" not in ended_s:
        said = "there is no backup: a table that is dropped is gone for ever"
        yield Finding(said, "`metactl backup create PLACE`", "later")
        return
    if now_s - ended_s["backup"] > BACKUP_AGE_S:
        days = (now_s - ended_s["backup"]) / DAY_S
        yield Finding(f"the last backup is {days:,.0f} days old", "`metactl backup schedule` says why", "later")
    yield from _of_follower({last.kind: last for last in status.backups}, now_s)
    if "backup" in wrong:
        said = f"the last backup has only the beginning of {regions_said(wrong['backup'])}"
        yield Finding(said, "`metactl backup show PLACE` says why", "later")
    if now_s - ended_s.get("proof", 0) > PROOF_AGE_S:
        yield Finding("no backup was opened and proven within the last week", "`metactl proof PLACE`", "later")


def _of_follower(last: Mapping[str, admin_pb2.Backup], now_s: float) -> Iterator[Finding]:
    """With the log in Kafka, a follower only notes when its backup began. It may then rest for any time."""
    log, backup = last.get("log"), last["backup"]
    if log is None or log.ended_wall_ms == backup.ended_wall_ms - backup.took_ms:
        return
    if (age_s := now_s - log.ended_wall_ms / 1000) > LOG_AGE_S:
        yield Finding(
            f"the log was last copied {age_s / 60:,.0f} minutes ago: a disaster may cost all since the last backup",
            "`systemctl status metasrv-backup-follow`; if it was ended on purpose, `metactl stop-expecting log`",
            "later",
        )


def of_level(status: admin_pb2.StatusReply) -> Iterator[Finding]:
    """An upgrade that is not over."""
    known = min((replica.feature_level for replica in status.replicas), default=0)  # 0: one does not answer
    if status.leader_id and known > status.feature_level:  # a replica without a leader may have no state yet
        yield Finding(
            f"all replicas know feature level {known}, and {status.feature_level} is active: "
            "what the new release has new is not used",
            "`metactl activate`, once you are sure that you will not go back to the release before",
            "later",
        )
