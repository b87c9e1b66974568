"""Signs of life: what an idle leader and its followers tell each other several times a second, in the same words.

The first is handled like any message, though without a turn. It is repeated as the same list of messages while nothing
changes, and then only moves the times at which somebody would miss it: most of an idle replica's work is this.
"""

from collections.abc import Callable, Sequence

from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft.ballot import Ballot
from groundwork.raft.core import Core
from groundwork.raft.filters import Filters
from groundwork.raft.journal import Journal, Membership

Send = Callable[[str, list[pb.Message]], None]
Messages = Sequence[pb.Message]


class Signs:
    """Those of one replica."""

    def __init__(self, core: Core, journal: Journal, filters: Filters, ballot: Ballot, send: Send) -> None:
        self._core, self._journal, self._filters, self._ballot, self._send = core, journal, filters, ballot, send
        self._heard: dict[str, tuple[Messages, object]] = {}
        self._said: tuple[list[pb.Message], object] = ([], None)
        self._state: object = None

    def changed(self) -> None:
        """A part of a turn begins: what signs of life depend on may be different behind it."""
        self._state = None

    def _all(self) -> object:
        """All that a sign of life depends on."""
        if self._state is None:
            core, journal = self._core, self._journal
            self._state = core.term, core.leader_id, core.raftCommitIndex, journal.last_index, journal.standing
        return self._state

    # ---------------------------------------------------------------- hearing

    def is_one(self, peer: str, messages: Messages) -> bool:
        """Whether these say no more than that their sender lives, and leads or follows as before.

        To be handled now, if at all: they are remembered.
        """
        if not all(self._is_one(peer, message) for message in messages):
            return False
        if len(messages) == 1 and messages[0].WhichOneof("kind") in ("append_entries", "next_index"):
            self._heard[peer] = messages, self._all()
        return True

    def _is_one(self, peer: str, message: pb.Message) -> bool:
        kind = message.WhichOneof("kind")
        if kind == "append_entries":
            return self._ballot.hears_leader and self._is_known(peer, message.append_entries)
        if kind == "confirm_request":
            return self._ballot.hears_leader
        return kind == "confirm_reply" or not self._filters.is_news(message)

    def _is_known(self, peer: str, told: pb.AppendEntries) -> bool:
        core, journal = self._core, self._journal
        if told.entries or (told.term, peer, told.commit_index) != (core.term, core.leader_id, core.raftCommitIndex):
            return False
        last = journal.last_index
        holds = told.prev_log_index == last and told.prev_log_term == journal.term_of(last)
        return holds and journal.standing is Membership.JOINED

    def repeated(self, peer: str, messages: Messages) -> bool:
        """Take what `peer` said before, and says again; False where it says something else, or may mean it by now."""
        heard = self._heard.get(peer)
        if heard is None or heard[0] is not messages or heard[1] != self._all() or peer in self._filters.away:
            return False
        if self._core.leads:
            self._core.heard(peer)
            return True
        if not self._ballot.hears_leader or self._core.asked_to_take_over:
            return False
        answer = self._filters.answer_again(peer)
        if answer is None:
            return False
        self._ballot.heard_leader(peer)
        self._core.heard_leader_again()
        if answer:
            self._send(peer, answer)
        return True

    # ---------------------------------------------------------------- saying

    def say(self) -> bool:
        """Tell the followers that this replica leads on. False where one of them needs more than that."""
        core, last = self._core, self._journal.last_index
        followers = sorted(self._filters.linked)
        if self._filters.away or any(core.next_index(peer) != last + 1 for peer in followers):
            return False
        words, known = self._said
        if known != (self._filters.sequence, self._all()):
            told = pb.AppendEntries(
                term=core.term, commit_index=core.raftCommitIndex, sequence=self._filters.next_sequence(),
                prev_log_index=last, prev_log_term=self._journal.term_of(last) or 0,
            )  # fmt: skip
            words = [pb.Message(append_entries=told, held_by_all=self._filters.held.index)]
            self._said = words, (self._filters.sequence, self._all())
        for peer in followers:
            self._send(peer, words)
        core.told()
        return True
