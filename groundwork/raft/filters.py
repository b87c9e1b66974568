"""What stands between the core and its peers: every cure that is a matter of messages. One rule, one comment.

The core sees the library's Transport. Outgoing messages wait in `out` until the journal is synced; incoming ones are
checked, corrected or dropped before the core acts on them. docs/consensus.md lists the rules with what they prevent.
"""

from collections.abc import Callable

import structlog

from groundwork.core.check import require
from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft import codec
from groundwork.raft.ballot import Ballot, may_vote
from groundwork.raft.config import RaftConfig
from groundwork.raft.core import Core
from groundwork.raft.held import HeldByAll
from groundwork.raft.journal import Journal, Membership
from groundwork.raft.library import Peer, Transport, named, now_s

log = structlog.get_logger()
_EARLY = frozenset({"append_entries", "confirm_request"})  # they promise nothing that is not durable yet


class Filters(Transport):  # type: ignore[misc]
    """The core's transport. `extra` handles the messages that are not the core's (replica.py)."""

    def __init__(self, config: RaftConfig, journal: Journal, ballot: Ballot, held: HeldByAll) -> None:
        super().__init__(None, None, [])
        self._config = config
        self._answer_s = 1.5 * config.heartbeat_ms / 1000
        self._journal = journal
        self._ballot = ballot
        self.held = held
        self.core: Core
        self.out: list[tuple[str, pb.Message]] = []
        self.linked: set[str] = set()
        self.away: set[str] = set()
        self.backlog: Callable[[str], int] = lambda peer: 0
        self._throttled: set[str] = set()
        self._turn_bytes: dict[str, int] = {}
        self.after_next_index: Callable[[str], None] = lambda peer: None
        self.rejoin_point: tuple[int, int] | None = None
        self.sequence = 0
        self._answering = 0
        self._told: dict[str, tuple[codec.Message, float]] = {}
        self._answers: dict[str, list[pb.Message]] = {}
        self._fence: dict[str, int] = {}
        self._voters: set[tuple[int, str]] = set()
        self._conflict: int | None = None

    # ---------------------------------------------------------------- links

    def link(self, peer: str) -> None:
        """A stream to `peer` is up."""
        self.linked.add(peer)
        self.show(peer)

    def unlink(self, peer: str) -> None:
        """It broke: whatever was not sent is dropped with it."""
        self.linked.discard(peer)
        self.away.discard(peer)
        self._throttled.discard(peer)
        self._told.pop(peer, None)
        self.out = [(to, message) for to, message in self.out if to != peer]
        self._onNodeDisconnected(named(peer))

    def hide(self, peer: str) -> None:
        """The core must not send entries to `peer` while it receives a snapshot."""
        self.away.add(peer)
        self._onNodeDisconnected(named(peer))

    def show(self, peer: str) -> None:
        """The core may send entries to `peer` (again)."""
        self.away.discard(peer)
        if peer in self.linked and peer not in self._throttled:
            self._onNodeConnected(named(peer))

    @property
    def holds_back(self) -> bool:
        """Whether a peer takes its time with what it was sent."""
        return bool(self._throttled)

    def begin_turn(self) -> bool:
        """Let the core send again to peers that have taken what they were sent; whether there were any."""
        self._turn_bytes.clear()
        if not self._throttled:
            return False
        window = self._config.limits.peer_window_bytes
        ready = [peer for peer in sorted(self._throttled) if self.backlog(peer) <= window // 2]
        for peer in ready:
            self._throttled.discard(peer)
            if peer not in self.away:
                self.show(peer)
        return bool(ready)

    def _throttle(self, peer: str, size_bytes: int) -> None:
        # The core would send a whole journal at once. It stops at a peer that is not connected (any more).
        self._turn_bytes[peer] = self._turn_bytes.get(peer, 0) + size_bytes
        if self._turn_bytes[peer] + self.backlog(peer) > self._config.limits.peer_window_bytes:
            self._throttled.add(peer)
            self._onNodeDisconnected(named(peer))

    def standing(self) -> dict[str, str]:
        """What a leader knows of each follower, for its log."""
        told = {}
        for peer in self._config.others:
            how = (
                "receives a snapshot" if peer in self.away else "is held back" if peer in self._throttled else "linked"
            )
            place = f"holds {self.core.match_index(peer)}, next {self.core.next_index(peer)}"
            told[peer] = f"{how if peer in self.linked else 'no stream'}; {place}"
        return told

    # ---------------------------------------------------------------- out

    def send(self, node: Peer, message: codec.Message) -> bool:
        """Queue one of the core's messages until the journal is synced."""
        if node.id not in self.linked:
            return False
        kind = message["type"]
        if kind == "append_entries":
            message = {**message, "sequence": self.next_sequence()}
            self.held.learn(min(self.core.raftCommitIndex, *map(self.core.match_index, self._config.others)))
        elif kind == "next_node_idx":
            message = self._outgoing_next_index(message)
            if self._is_known(node.id, message):
                return True
        elif kind in ("request_vote", "response_vote"):
            self._voted()
        encoded = codec.encode(message)
        self.out.append((node.id, encoded))
        if kind == "next_node_idx":
            self._answers[node.id] = [encoded]
        if kind == "append_entries":
            encoded.held_by_all = self.held.index
            self._throttle(node.id, encoded.ByteSize())
        return True

    def post(self, peer: str, message: pb.Message) -> None:
        """Queue one message that is not the core's."""
        if peer in self.linked:
            message.held_by_all = self.held.index  # older copies must hear it before they elect one another
            self.out.append((peer, message))

    def release(self, early: bool) -> dict[str, list[pb.Message]]:
        """Take what may leave, by peer: all of it, or what may do so before the journal is synced."""
        grouped: dict[str, list[pb.Message]] = {}
        kept: list[tuple[str, pb.Message]] = []
        for peer, message in self.out:
            if early and message.WhichOneof("kind") not in _EARLY:
                kept.append((peer, message))
            else:
                grouped.setdefault(peer, []).append(message)
        self.out = kept
        return grouped

    def next_sequence(self) -> int:
        """Number what this replica sends to followers: their answers name it."""
        self.sequence += 1
        return self.sequence

    def _outgoing_next_index(self, message: codec.Message) -> codec.Message:
        # A reply names the term it was made in, so that a later leadership never takes it for its own (E3).
        message = {**message, "term": self.core.term, "sequence": self._answering}
        if message["reset"] and not message["success"] and self._conflict is not None:
            # Step back over a whole conflicting term at once, not over one entry a round trip.
            message["next_node_idx"] = min(message["next_node_idx"], self._conflict)
        if message["success"] and self._journal.standing is not Membership.JOINED:
            message["success"] = self._caught_up(message["next_node_idx"] - 1)
        return message

    def _is_known(self, peer: str, message: codec.Message) -> bool:
        # Hearing of a commit adds nothing to the answer before it: every other heartbeat is answered, to say that this
        # replica lives.
        told, told_s = self._told.get(peer, ({}, 0.0))
        said = {**message, "sequence": 0}
        if said == told and not message["reset"] and now_s() - told_s < self._answer_s:
            return True
        self._told[peer] = (said, now_s())
        return False

    def answer_again(self, peer: str) -> list[pb.Message] | None:
        """What this replica last answered that leader, if it is time to say so once more, or []; None if it may not."""
        told, told_s = self._told.get(peer, ({}, 0.0))
        if not told.get("success"):
            return None
        if now_s() - told_s < self._answer_s:
            return []
        self._told[peer] = (told, now_s())
        return self._answers[peer]

    def _caught_up(self, index: int) -> bool:
        """Whether a rejoining replica holds everything it may ever have promised; from then on it counts again."""
        if self.rejoin_point is None or self.rejoin_point[0] != self.core.term or index < self.rejoin_point[1]:
            return False
        self._journal.set_standing(Membership.JOINED)
        self.rejoin_point = None
        return True

    def _voted(self) -> None:
        standing = self._journal.standing
        require(standing is not Membership.REJOINING, "a replica that rejoins took part in an election")
        if standing is Membership.BLANK:
            self._journal.set_standing(Membership.JOINED)

    # ---------------------------------------------------------------- in

    def is_news(self, message: pb.Message) -> bool:
        """Whether a leader should look at it at once. That a follower lives, or has what is committed, can wait."""
        if message.WhichOneof("kind") != "next_index":
            return True
        answer = message.next_index
        repeats = answer.success and not answer.reset and answer.next_index <= self.core.raftCommitIndex + 1
        return not repeats or answer.term != self.core.term

    def receive(self, peer: str, message: pb.Message) -> None:
        """Handle one message for the core. Raises BadInput for one that no replica of ours sends."""
        decoded = codec.decode(message)
        kind, term = decoded["type"], decoded["term"]
        if kind == "append_entries":
            self._append_entries(peer, decoded)
        elif kind == "request_vote":
            self._request_vote(peer, decoded)
        elif term > self.core.term:
            self.adopt(peer, term)
        elif term < self.core.term:
            return  # an answer to an older leadership or candidacy proves nothing now (E3)
        elif kind == "next_node_idx":
            self._next_index(peer, decoded)
        elif kind == "response_vote":
            self._vote(peer, decoded)
        elif self._journal.standing is Membership.JOINED:
            self.deliver(peer, decoded)  # timeout_now; the core checks that its leader sent it

    def hear_held(self, peer: str, index: int) -> None:
        """A replica that lacks what it once held has forgotten its promises, as one that lost its disk has."""
        last = self._journal.last_index
        if index <= last:
            self.held.learn(min(index, self._journal.commit_index))  # what lies above may still be replaced
        elif self._journal.standing is Membership.JOINED:
            log.warning(
                "disk_was_set_back", path=str(self._config.data_dir), ends_at=last, held=index, told_by=peer,
                means="this folder is an older copy: it counts again once both other replicas have filled it",
            )  # fmt: skip
            self._journal.set_standing(Membership.REJOINING)
            self.core.step_down()

    def check_history(self, peer: str, index: int, term: int, payload: bytes | None = None) -> None:
        """Raises OtherHistory where a leader has another entry in a place that all have held."""
        journal = self._journal
        if index > self.held.index or (here := journal.term_of(index)) is None:
            return
        # Older copies use terms a second time. Of its first entry a journal keeps only the term.
        mine = journal[index - journal.first_index].payload if payload and index > journal.first_index else payload
        if (here, mine) != (term, payload):
            self.held.refuse(peer, index)

    def deliver(self, peer: str, message: codec.Message) -> None:
        """Hand a message to the core. Only a conflict inside this very message truncates the log (E2)."""
        self._onMessageReceived(named(peer), message)
        self._journal.settle()

    def adopt(self, peer: str, term: int) -> None:
        """Take over a newer term and stop leading: a vote request that cannot win does just this in the core."""
        self.deliver(peer, {"type": "request_vote", "term": term, "last_log_index": 0, "last_log_term": -1})

    def from_leader(self, peer: str, term: int, sequence: int) -> bool:
        """Whether to listen to a leader's message; the sender of an older term is told of the newer one."""
        if term < self.core.term:
            self.post(peer, pb.Message(term_ahead=pb.TermAhead(term=self.core.term)))
            return False
        require(not (self.core.leads and term == self.core.term), f"{peer} and this replica both lead term {term}")
        self._answering = sequence
        self._ballot.heard_leader(peer)
        if self._journal.standing is Membership.BLANK:
            # There is a history and this disk is empty: whatever it promised before may be lost with it.
            self._journal.set_standing(Membership.REJOINING)
        return True

    def on_confirm(self, peer: str, request: pb.ConfirmRequest) -> None:
        """Tell a leader that it still is this replica's."""
        if request.term < self.core.term:
            self.post(peer, pb.Message(term_ahead=pb.TermAhead(term=self.core.term)))
        elif request.term == self.core.term and not self.core.leads and self._journal.standing is Membership.JOINED:
            self._ballot.heard_leader(peer)  # before the answer: a later leader bounds by it what this one granted
            self.post(peer, pb.Message(confirm_reply=pb.ConfirmReply(term=request.term, round=request.round)))

    def alive(self, peer: str) -> None:
        """A follower that receives a snapshot answered: a leader with such followers has a quorum, too."""
        self.deliver(peer, {"type": "next_node_idx", "reset": False, "success": False, "next_node_idx": 0})

    def heartbeat(self, peer: str, term: int) -> None:
        """A leader's message without entries: term and election time-out, never a commit (E1)."""
        self.deliver(
            peer,
            {
                "type": "append_entries",
                "term": term,
                "commit_index": self.core.raftCommitIndex,
                "serialized": None,
            },
        )

    def _append_entries(self, peer: str, message: codec.Message) -> None:
        if self._has_forgotten(peer, message["term"], message["commit_index"]):
            log.warning("leader_was_set_back", leader=peer, means="it has forgotten commits, so its term is ended")
            self.adopt(peer, self.core.term + 1)
        if not self.from_leader(peer, message["term"], message["sequence"]):
            return
        before = message["prevLogIdx"]
        if before <= self.held.index:
            self.check_history(peer, before, message["prevLogTerm"])
            for payload, index, term in message["entries"]:
                self.check_history(peer, index, term, payload)
        # Commit no further than what this message proves to be the leader's log (Raft 5.3; E1).
        message["commit_index"] = min(message["commit_index"], before + len(message["entries"]))
        here = self._journal.term_of(before)
        self._conflict = None
        if here is not None and here != message["prevLogTerm"]:
            require(before > self._journal.commit_index, f"{peer} contradicts the committed entry {before}")
            self._conflict = self._journal.first_of_term(before)
        self.deliver(peer, message)
        self._conflict = None
        known = self.rejoin_point is not None and self.rejoin_point[0] == self.core.term
        if self._journal.standing is Membership.REJOINING and not known:
            self.post(peer, pb.Message(rejoin_request=pb.RejoinRequest(term=self.core.term)))

    def _has_forgotten(self, peer: str, term: int, commit_index: int) -> bool:
        """Whether a leader has committed less than before in its term: its machine was set back with its memory."""
        core, known = self.core, self._journal.commit_index
        return commit_index < known and self._journal.term_of(known) == term == core.term and core.leader_id == peer

    def _request_vote(self, peer: str, message: codec.Message) -> None:
        if not may_vote(self._journal.standing, message["last_log_index"]):
            return
        if message["term"] < self.core.term:
            self.post(peer, pb.Message(term_ahead=pb.TermAhead(term=self.core.term)))
            return
        self.deliver(peer, message)

    def _vote(self, peer: str, message: codec.Message) -> None:
        vote = (message["term"], peer)
        if self._journal.standing is Membership.REJOINING:
            return  # it stood before it heard that its disk was set back
        if vote in self._voters:
            return  # the core counts votes, not voters
        self._voters = {other for other in self._voters if other[0] == vote[0]} | {vote}
        # The core leads with a majority. Where more are needed, the first votes wait here for the last.
        if len(self._voters) == self._ballot.needed():
            for _, voter in sorted(self._voters):
                self.deliver(voter, message)

    def _next_index(self, peer: str, message: codec.Message) -> None:
        if not self.core.leads:
            return
        if not message["reset"] and not message["success"]:
            return  # it rejoins: what does not count for a commit does not keep a leader leading either
        if message["reset"]:
            # A reset that answers something sent before the last reset was acted upon is stale: acting on it again
            # would send everything twice, and for ever when there is much to send (E2, E15).
            if message["sequence"] <= self._fence.get(peer, 0):
                return
            self._fence[peer] = self.next_sequence()  # no heartbeat that is said again has it
            message["next_node_idx"] = min(message["next_node_idx"], self._journal.last_index + 1)
        if message["success"]:
            held = message["next_node_idx"] - 1
            require(held <= self._journal.last_index, f"{peer} acknowledges {held}, which this leader never sent")
        sent_below = self.core.next_index(peer)
        self.deliver(peer, message)
        if not message["reset"]:
            # The core goes back to what was acknowledged, and would send all that is still on its way once more.
            self.core.go_on_at(peer, sent_below)
        self.after_next_index(peer)
