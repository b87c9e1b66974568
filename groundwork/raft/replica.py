"""One replica without a network or an event loop: messages and proposals in, turns of the crank, messages out.

A turn has three parts. begin() lets the core work and releases entries for followers, which may leave before this
replica's own sync, because no acknowledgement of them is looked at before the next turn. sync() waits for the disk, and
finish() releases everything else: nothing leaves before what it promises is on disk.
"""

from collections import deque
from collections.abc import Callable, Sequence

import structlog

from groundwork.core.check import require
from groundwork.core.consensus import DISK_FULL, DISK_HANGS, REJOINS, Leadership, StateMachine
from groundwork.core.errors import BadInput, NotLeader
from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft.ballot import Ballot
from groundwork.raft.compaction import Compaction
from groundwork.raft.config import RaftConfig
from groundwork.raft.confirm import Questions
from groundwork.raft.core import Core
from groundwork.raft.filters import Filters
from groundwork.raft.held import HeldByAll
from groundwork.raft.history import History
from groundwork.raft.journal import DiskFull, Membership
from groundwork.raft.library import now_s
from groundwork.raft.metrics import RaftMetrics
from groundwork.raft.proposals import Answer, Proposals
from groundwork.raft.signs import Send, Signs
from groundwork.raft.snapshot import SnapshotInfo, slices
from groundwork.raft.storage import open_storage
from groundwork.raft.transfer import SnapshotReceiver, SnapshotSender
from groundwork.runtime.disk import Disk

log = structlog.get_logger()
_FULL_RETRY_S, _TELL_AGAIN_S = 0.25, 5.0


class Replica:
    """Drives one Core. `send(peer, messages)` must keep order and may drop; it is called from within a turn only."""

    def __init__(
        self,
        config: RaftConfig,
        machine: StateMachine,
        send: Send,
        metrics: RaftMetrics,
        disk: Disk | None = None,
        backlog: Callable[[str], int] = lambda peer: 0,
    ) -> None:
        self.config = config.check()
        self._machine, self._send, self._metrics = machine, send, metrics
        disk = disk or Disk()
        self._storage = open_storage(config, disk)
        self.journal = self._storage.journal
        snapshot, path = self._storage.snapshot, self._storage.snapshot_path
        if snapshot is not None:
            machine.restore(slices(path))
        self._ballot = Ballot(config, self.journal)
        held = HeldByAll(config.data_dir, self.journal.last_index, disk)
        self.history = History(config.data_dir, self.journal, disk)
        self._filters = Filters(config, self.journal, self._ballot, held)
        self.core = Core(config, self.journal, self._filters, self._apply, snapshot.index if snapshot else 1)
        self._filters.core, self._filters.backlog = self.core, backlog
        self._filters.after_next_index, self.core.before_append = self._after_next_index, self._divert
        self.signs = Signs(self.core, self.journal, self._filters, self._ballot, send)
        self._compaction = Compaction(config, self.core, self.journal, machine, path, disk, snapshot)
        self._sender = SnapshotSender(config, self.core, self._filters, self._compaction, path, disk)
        self._receiver = SnapshotReceiver(config, self.core, self._filters, self._storage, machine, self._installed)
        self.questions = Questions(config.others, config.quorum, config.heartbeat_ms / 1000)
        self._inbox: deque[tuple[str, pb.Message]] = deque()
        self._proposals = Proposals(config.limits, metrics)
        self._sent = (0, 0)
        self._full_until_s: float | None = None
        self._no_space: DiskFull | None = None
        self._served_s = now_s()
        # With news a turn is wanted at once. Whoever reads wants the followers told what is committed.
        self._news = self.paused = self._reads = self._led = False
        self._stuck = ""  # why it hears nobody, while it waits for a disk
        metrics.follow(lambda: self.core.raftLastApplied, lambda: self.journal.size_bytes)

    # ---------------------------------------------------------------- what happens to a replica

    def link(self, peer: str) -> None:
        """A stream to `peer` is up."""
        if peer in self._filters.linked:
            self.unlink(peer)
        self._filters.link(peer)

    def unlink(self, peer: str) -> None:
        """The stream to `peer` broke."""
        self._sender.end(peer)
        self._filters.unlink(peer)

    def receive(self, peer: str, messages: Sequence[pb.Message]) -> bool:
        """Messages from `peer`, in order, for the next turn; whether that should be now. Signs of life need none."""
        if self._stuck:  # all that the others write meanwhile would pile up here
            return False
        at_rest = not (self._inbox or self._filters.out or self.journal.dirty or self._full)
        if at_rest and self.signs.repeated(peer, messages):
            return False
        if at_rest and self.signs.is_one(peer, messages):
            for message in messages:
                self._handle(peer, message)
            self._release(early=False)
            return self.questions.due_s <= now_s()
        self._inbox.extend((peer, message) for message in messages)
        self._news |= not self.core.leads or any(map(self._filters.is_news, messages)) or self._leader_waits
        return self._news

    def propose(self, command: bytes, answer: Answer) -> None:
        """Commit a command. `answer` gets Applied, NotLeader (certainly not applied) or Unknown, once."""
        limit = self.config.limits.command_bytes_max
        if len(command) > limit:
            answer(BadInput("command", f"{len(command)} bytes; at most {limit} are allowed"))
        elif not self.leadership().is_leader:
            answer(NotLeader(self._leader_id))
        else:
            self._proposals.add(command, answer)

    def led_ago_ms(self) -> dict[str, float]:
        """How long ago each peer was last heard as the leader."""
        return self._ballot.led_ago_ms()

    def confirm(self, answer: Callable[[bool], None]) -> None:
        """Call back with True when a quorum answered a round that began after this call, else with False."""
        if not self.leadership().is_leader:
            answer(False)
        else:
            self.questions.confirms.ask(answer)
            self._reads = True

    def leadership(self) -> Leadership:
        """Who leads, as known here."""
        why_none = DISK_FULL if self._full else self._stuck
        if not why_none and self.journal.standing is Membership.REJOINING:
            why_none = REJOINS
        return Leadership(self.core.term, self._leader_id, self.core.leads_and_applied and not why_none, why_none)

    @property
    def _leader_id(self) -> str | None:
        """None where it was silent for so long that an election was due: it may be gone, or this replica cut off."""
        return self.core.leader_id if (self.core.leads or self._ballot.hears_leader) and not self._stuck else None

    def best_follower(self) -> str | None:
        """Who could take over soonest, of those with a stream."""
        return max(self._filters.linked - self._filters.away, key=self.core.match_index, default=None)

    def hand_over(self, to: str) -> bool:
        """Ask a follower that has everything to take over; False where it has not, yet. Messages leave in the turn."""
        if self.core.match_index(to) != self.journal.last_index or self._proposals.in_log:
            return False
        self._filters.post(to, pb.Message(timeout_now=pb.TimeoutNow(term=self.core.term)))
        return True

    def close(self) -> None:
        """Let go of the files. What was not answered is unknown."""
        self._fail()
        self._sender.end_all()
        self._receiver.close()
        self._compaction.abort()
        self._storage.close()

    # ---------------------------------------------------------------- turns

    def turn(self) -> None:
        """All parts at once. Raises OSError or InvariantViolated, either of which must end the process."""
        self.begin()
        self.sync()
        self.finish()

    def begin(self) -> None:
        """Let the core work, and release entries."""
        self.signs.changed()
        if self._full and not self._retry():
            return
        while self._inbox:
            peer, message = self._inbox.popleft()
            try:
                self._handle(peer, message)
            except BadInput as error:
                log.warning("raft_message_refused", peer=peer, reason=str(error))
        if self._stuck and self.core.leads:  # what it heard last is from before, and it has missed any election since
            self.core.step_down()
        self._news, more = False, self._filters.begin_turn()
        question = self._ballot.before_tick(self.core)
        if question is not None:
            for peer in self.config.others:
                self._filters.post(peer, question)
        before = self.core.term
        self.core.tick(self._ballot.may_elect)
        self._stuck = self._compaction.overrun()  # then it waits for the disk of its state machine
        if self.core.term > before:
            self._metrics.elections.inc()
        if self.core.leads:
            if self._proposals.ahead and not self.paused:
                self._proposals.enter(self.core)
            tells, self._reads = self._ask_rounds() or self._reads or self.config.tells_commits, False
            known = (self.journal.last_index, self.core.raftCommitIndex if tells else self._sent[1])
            if more or known != self._sent:
                self._sent = (known[0], self.core.raftCommitIndex)
                self.core.send_entries()
        if self.must_sync:
            self._release(early=True)

    @property
    def must_sync(self) -> bool:
        """Whether sync() has anything to wait for."""
        return self.journal.dirty and not self._full

    def sync(self) -> None:
        """Make durable what this turn promises. Another thread may do it, while this replica is told what happens."""
        if not self.must_sync:
            return
        began = now_s()
        try:
            self.journal.sync()
            self._filters.held.keep()
            self.history.keep(self.core.leader_id)
        except DiskFull as error:
            self._no_space = error
        self._metrics.sync_s.observe(now_s() - began)

    def hang(self) -> None:
        """A sync takes so long that others may lead by now: this replica hears nothing of them until it is done."""
        self._stuck, self._news = DISK_HANGS, True
        self._fail()

    def finish(self) -> None:
        """Release the rest, and do a slice of background work."""
        self.signs.changed()
        if self._full:
            return
        try:
            if self._no_space is not None:
                raise self._no_space
            require(not self.journal.dirty, "a turn ends before what it promises is on disk")
            if self.core.leads:
                self._sender.pump()
            self._release(early=False)
            self.core.follow()
            self._compaction.step(self._sender.lowest_index)
        except DiskFull as error:
            self._on_full(error)
        led, self._led = self._led, self.core.leads
        if led and not self._led:
            self._fail()
        self._observe()

    @property
    def busy(self) -> bool:
        """Whether another turn is wanted at once."""
        return not self._full and bool(self._news or self.core.behind or self._compaction.running)

    @property
    def idle(self) -> bool:
        """Whether a turn now would do nothing: there is nothing to say, to write or to wait for."""
        if self._full or self.busy or self._proposals.ahead or self._filters.out or self.journal.dirty:
            return False
        return not (self._leader_waits if self.core.leads else self.core.election_due) and self._compaction.idle

    @property
    def _leader_waits(self) -> bool:
        """Whether it has something to say by now, or to say again."""
        if self.paused or self._filters.holds_back or self._sender.sends or self.core.leader_is_due:
            return True
        return self.questions.due_s <= now_s()

    @property
    def rests_s(self) -> float:
        """How long time alone gives an idle replica nothing to do."""
        return min(self.core.rests_s, self.questions.due_s - now_s())

    def rests_on(self) -> float:
        """How long a replica that was idle needs no turn still: it heard, and says here, only signs of life. Or 0."""
        left_s = self.rests_s
        return max(0.0, self.rests_s if left_s <= 0 and self.core.leads and self.signs.say() else left_s)

    def _handle(self, peer: str, message: pb.Message) -> None:
        kind = message.WhichOneof("kind")
        self._filters.hear_held(peer, message.held_by_all)
        if kind == "pre_vote":
            self._filters.post(peer, self._ballot.answer(self.core, peer, message.pre_vote))
        elif kind == "pre_vote_reply":
            if message.pre_vote_reply.term > self.core.term:
                self._filters.adopt(peer, message.pre_vote_reply.term)
            self._ballot.answered(self.core, peer, message.pre_vote_reply)
        elif kind == "term_ahead":
            if message.term_ahead.term > self.core.term:
                self._filters.adopt(peer, message.term_ahead.term)
        elif kind == "confirm_request":
            self._filters.on_confirm(peer, message.confirm_request)
        elif kind == "confirm_reply":
            if message.confirm_reply.term == self.core.term and self.core.leads:
                self.questions.answered(peer, message.confirm_reply.round)
        elif kind == "snapshot_chunk":
            self._receiver.receive(peer, message.snapshot_chunk)
        elif kind == "snapshot_ack":
            if message.snapshot_ack.term == self.core.term and self.core.leads:
                self._filters.alive(peer)
                self._sender.acknowledged(peer, message.snapshot_ack)
        elif kind == "rejoin_request":
            self._on_rejoin(peer, message.rejoin_request)
        elif kind == "rejoin_point":
            if message.rejoin_point.term == self.core.term and self.journal.standing is Membership.REJOINING:
                self._filters.rejoin_point = (message.rejoin_point.term, message.rejoin_point.index)
        elif kind != "hello":
            self._filters.receive(peer, message)

    def _on_rejoin(self, peer: str, request: pb.RejoinRequest) -> None:
        rounds = self.questions.rejoins.get(peer)
        if rounds is None or request.term != self.core.term or not self.core.leads_and_applied or not rounds.idle:
            return

        def answer(confirmed: bool) -> None:
            if confirmed:
                point = pb.RejoinPoint(term=self.core.term, index=self.journal.last_index)
                self._filters.post(peer, pb.Message(rejoin_point=point))

        rounds.ask(answer)

    def _ask_rounds(self) -> bool:
        """Whether there was anything to ask."""
        numbers = self.questions.to_send(now_s())
        for number in numbers:
            request = pb.ConfirmRequest(term=self.core.term, round=number)
            for peer in self.config.others:
                self._filters.post(peer, pb.Message(confirm_request=request))
        return bool(numbers)

    def _release(self, early: bool) -> None:
        if self._filters.out:
            for peer, messages in self._filters.release(early).items():
                self._send(peer, messages)

    # ---------------------------------------------------------------- what the core calls

    def _apply(self, index: int, term: int, command: bytes) -> None:
        self._proposals.applied(index, term, self._machine.apply(index, command), self._leader_id)

    def _divert(self) -> None:
        info = self._compaction.snapshot
        for peer in sorted(self._filters.linked - self._filters.away):
            if info is not None and self.core.next_index(peer) <= self.journal.first_index:
                self._sender.begin(peer, info)

    def _after_next_index(self, peer: str) -> None:
        # Where the journal was cut beyond the snapshot under way, the next send begins again with the newer one.
        served = self.core.next_index(peer) > self.journal.first_index
        if peer in self._filters.away and (served or self._sender.index_for(peer) < self.journal.first_index):
            self._sender.end(peer)

    def _installed(self, info: SnapshotInfo) -> None:
        self._compaction.installed(info)
        self._fail()

    # ---------------------------------------------------------------- endings

    def _fail(self) -> None:
        """Leadership is over."""
        self._sender.end_all()
        self.questions.fail()
        self._proposals.fail(self._leader_id)

    @property
    def _full(self) -> bool:
        return self._full_until_s is not None

    def _on_full(self, error: DiskFull) -> None:
        """No space: stop leading, promise nothing, hear nothing, until a sync succeeds again."""
        if self._full_until_s is None:
            log.warning("disk_full", reason=str(error), path=str(self.config.data_dir), effect="stopped leading")
            self._metrics.disk_full.set(1)
        self._no_space, self._ballot.hears_leader, self._full_until_s = None, False, now_s() + _FULL_RETRY_S
        self._compaction.make_room()
        self._filters.out.clear()
        self._inbox.clear()
        self.core.step_down()
        self._fail()

    def _retry(self) -> bool:
        self._inbox.clear()
        if now_s() < (self._full_until_s or 0):
            return False
        try:
            self.journal.sync()
        except DiskFull as error:
            self._on_full(error)
            return False
        log.info("disk_has_space_again", path=str(self.config.data_dir))
        self._metrics.disk_full.set(0)
        self._full_until_s = None
        return True

    def _observe(self) -> None:
        if self._metrics.shown(self.core.term, self.core.leads):
            self._served_s = now_s()
        if self.core.waits_for_quorum and now_s() - self._served_s > _TELL_AGAIN_S:
            self._served_s = now_s()
            log.warning("leader_waits_for_quorum", term=self.core.term, followers=self._filters.standing())
