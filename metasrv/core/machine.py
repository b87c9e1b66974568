"""The state machine: one committed command in, one outcome out. Deterministic, total, pure.

Theory of operation. A command is decoded, looked up in the answers of past request ids, and applied. It judges all its
preconditions first and only then writes, through a transaction that keeps the indexes, the audit trail and the lists of
what was touched. What does not hold is refused, with a reason for people. Subscribers are called after the apply, on
the loop, with the outcome; they must not raise and not propose.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile

from groundwork.core.errors import BadInput
from metasrv.core.commands import Close, Command, decode
from metasrv.core.replicated import snapshots
from metasrv.core.replicated.audit import AuditEvent, Outcome, Subscriber
from metasrv.core.replicated.state import ANSWERS_MAX, DECLINED, Answer, ClusterState
from metasrv.core.replicated.transaction import CommandRefused, Transaction

CHANGES_MAX = 4_096
NAMED_MAX, NAMED_EACH = 200_000, 8  # see names_too_many()
ANSWERED_BEFORE = "an earlier attempt of this request was answered without a change, and that stands: ask anew"


def names_too_many(named: int, state: ClusterState) -> bool:
    """Whether outcomes that name so many regions are too large to keep: a snapshot of all says it in far less."""
    return named > NAMED_MAX and named > NAMED_EACH * len(state.regions)


class Machine:
    """Implements `consensus.StateMachine`. `state` is replaced by restore(): do not keep a reference to it."""

    def __init__(self) -> None:
        self.state = ClusterState()
        self._subscribers: list[Subscriber] = []
        self._recent: deque[Outcome] = deque()
        self._named = 0  # regions, by these

    def subscribe(self, callback: Subscriber) -> None:
        """Call back after every apply. After restore() it is called with an outcome of kind "restored"."""
        self._subscribers.append(callback)

    def apply(self, revision: int, command: bytes) -> Outcome:
        """Apply one committed command. Never raises on what the command says, but NewerFormat for one it cannot read.

        Nothing has changed then: this replica ends, and goes on from there once it runs that release.
        """
        try:
            decoded = decode(command)
        except BadInput as error:
            self.state.revision = revision
            return self._publish(Outcome(revision, "garbage", refused=str(error)))
        self.state.revision = revision
        return self._publish(self._apply(revision, decoded))

    def _apply(self, revision: int, command: Command) -> Outcome:
        kind = type(command).__name__
        state = self.state
        known = state.answers.get(command.request_id) if command.request_id else None
        if known and known.value == DECLINED:
            return Outcome(revision, kind, refused=ANSWERED_BEFORE)
        if known:
            return Outcome(revision, kind, value=known.value, duplicate=True)
        if state.closed and (not isinstance(command, Close) or command.closed):
            return Outcome(revision, kind, refused="the cluster goes on elsewhere: its metadata were given up here")
        tx = Transaction(state, revision, command.wall_ms)
        try:
            value = command.apply(tx)
        except (CommandRefused, BadInput) as refused:
            self._record(revision, command, f"refused: {refused}")
            return Outcome(revision, kind, refused=str(refused), events=tx.told())  # a pause may have expired
        self._record(revision, command, "committed", value)
        if command.request_id:
            while len(state.answers) >= ANSWERS_MAX:
                del state.answers[next(iter(state.answers))]
            state.answers[command.request_id] = Answer(revision, value)
        return tx.outcome(kind, value)

    def _record(self, revision: int, command: Command, outcome: str, value: int = 0) -> None:
        """Who asked for it, what he was told, and what became of it."""
        asked = command.asked
        if asked is not None:
            fields = {"who": command.asker, "arguments": asked.body, "outcome": outcome}
            self.state.acts.append(
                AuditEvent(revision, command.wall_ms, asked.name, asked.plan, token=value, fields=fields)
            )

    def _publish(self, outcome: Outcome) -> Outcome:
        self._recent.append(outcome)
        self._named += len(outcome.regions)
        while len(self._recent) > CHANGES_MAX or names_too_many(self._named, self.state):
            self._named -= len(self._recent.popleft().regions)
        for subscriber in self._subscribers:
            subscriber(outcome.revision, outcome)
        return outcome

    def changes_since(self, revision: int) -> list[Outcome] | None:
        """The outcomes after `revision`, in order, or None where some are forgotten: then start with a snapshot."""
        if revision == self.state.revision:
            return []
        if revision > self.state.revision or not self._recent or self._recent[0].revision > revision:
            return None
        return list(takewhile(lambda o: o.revision > revision, reversed(self._recent)))[::-1]

    def events(self, from_revision: int = 0, acts: bool = False) -> list[AuditEvent]:
        """The audit trail from a revision on, oldest first; or what operators did."""
        return [e for e in (self.state.acts if acts else self.state.audit) if e.revision >= from_revision]

    def forked_at(self, generation: int) -> int:
        """From this revision on, an older generation may have had other events. It is 0 where that is forgotten."""
        # Only the sentence has its number, as in "generation 3 began". Numbers may be left out.
        begins = (e for e in self.state.audit if e.kind == "bootstrap" and e.sentence.startswith("generation "))
        return next((e.revision for e in begins if int(e.sentence.split()[1]) > generation), 0)

    def snapshot(self) -> Iterator[bytes]:
        """The state as of this call, in slices; applies may go on between two slices without showing in them."""
        return snapshots.encode(self.state)

    def restore(self, slices: Iterable[bytes], dropped: Sequence[bytes] = ()) -> None:
        """Replace the state by a snapshot's. Raises Damaged for one that is not ours, or of a newer format."""
        self.state = snapshots.decode(slices)
        self._recent.clear()
        self._named = 0
        self._publish(Outcome(self.state.revision, "restored"))
