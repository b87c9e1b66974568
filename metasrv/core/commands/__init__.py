"""The commands that the replicated log holds, one file each, and how their bytes are written and read.

A record is msgpack behind one byte, the feature level that it needs. Bytes that are no command are refused by the
machine. A command of a newer release is neither applied nor skipped, which would tear the replicas apart: that replica
stops (docs/decisions/0009).
"""

# ruff: noqa: F401  each line here offers what its file has; other programs import it from this package

from functools import reduce
from operator import or_

import msgspec

from groundwork.core.errors import BadInput, NewerFormat
from groundwork.core.ids import TEXT_CHARS_MAX
from groundwork.core.levels import FEATURE_LEVEL, RUN_NEWER, check_level
from metasrv.core.commands.accept_loss import AcceptLoss, AcceptLossRequest, AcceptReportedLoss
from metasrv.core.commands.activate import Activate, ActivateRequest
from metasrv.core.commands.begin_tokens import BeginTokens
from metasrv.core.commands.bootstrap import Bootstrap
from metasrv.core.commands.cancel import CancelMigration, CancelRequest
from metasrv.core.commands.change_setting import ChangeSetting, SetRequest
from metasrv.core.commands.change_type import ChangeType
from metasrv.core.commands.command import OPERATIONS, Asked, Caller, Command, Plan, PlanStep, Request, read_request
from metasrv.core.commands.create_table import CreateTable, plan_table
from metasrv.core.commands.databases import (
    CreateDatabase,
    DropDatabase,
    DropEmptyDatabase,
    DropSomeTables,
    SetDatabaseOptions,
    needs_steps,
)
from metasrv.core.commands.decline import Decline
from metasrv.core.commands.drain import Drain, DrainRequest, Undrain
from metasrv.core.commands.drop_columns import DropColumns
from metasrv.core.commands.drop_table import DropTable
from metasrv.core.commands.export import GIVEN_UP, Close, ExportRequest
from metasrv.core.commands.failover import Ended, Failover, Move, plan_failover
from metasrv.core.commands.forget import Forget, ForgetRequest, why_kept
from metasrv.core.commands.lead_store import LeadStoreRequest
from metasrv.core.commands.migrate import MigrateRequest, Placement, StartMigration, plan_moves
from metasrv.core.commands.note import Note
from metasrv.core.commands.note_backup import NoteBackup, NoteBackupRequest
from metasrv.core.commands.note_refusal import NoteRefusal, NoteRefusalRequest
from metasrv.core.commands.pause import Pause, PauseRequest, Resume, ResumeRequest
from metasrv.core.commands.rebalance import Rebalance, RebalanceRequest, plan_rebalance
from metasrv.core.commands.register import Register
from metasrv.core.commands.release import Release
from metasrv.core.commands.rename_column import RenameColumn
from metasrv.core.commands.rename_table import RenameTable
from metasrv.core.commands.reopen import Reopen
from metasrv.core.commands.reports import Reports
from metasrv.core.commands.restore_table import ReserveTable, ReserveTableRequest, RestoreTable, RestoreTableRequest
from metasrv.core.commands.set_config import SetConfig
from metasrv.core.commands.set_options import SetOptions
from metasrv.core.commands.stop_expecting import StopExpecting, StopExpectingRequest
from metasrv.core.commands.suspect import Clear, Suspect
from metasrv.core.commands.transfer import TransferRequest
from metasrv.core.commands.trim import Trim, TrimPoint
from metasrv.core.commands.views import CreateView, DropView
from metasrv.core.commands.widen_table import WidenTable

_KINDS = tuple(Command.__subclasses__())  # every class that is imported above
# How the decoder begins what it says of a field or a kind of record that no encoder of this release can have written.
_NEWER = ("Object contains unknown field", "Invalid value")
_ENCODER = msgspec.msgpack.Encoder()
_DECODER: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(reduce(or_, _KINDS))


def cut(text: str) -> str:
    """As much of it as a command may hold: it is for people."""
    return text if len(text) <= TEXT_CHARS_MAX else f"{text[: TEXT_CHARS_MAX - 3]}..."


def encode(command: Command) -> bytes:
    """The bytes that are proposed. A sentence that is too long is cut, or the command would be refused."""
    sentence = getattr(command, "sentence", "")
    if len(sentence) > TEXT_CHARS_MAX:
        command = msgspec.structs.replace(command, sentence=cut(sentence))
    level = command.to if isinstance(command, Activate) else command.feature_level
    return bytes((level,)) + _ENCODER.encode(command)


def decode(raw: bytes) -> Command:
    """The inverse of encode. Raises BadInput for what no release wrote, NewerFormat for what a newer one did."""
    if not raw or not raw[0]:
        raise BadInput("command", "no bytes, or no feature level before them")
    check_level(raw[0], "a command")
    try:
        return _DECODER.decode(memoryview(raw)[1:])
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, OverflowError, ValueError) as error:
        if str(error).startswith(_NEWER):
            raise NewerFormat(f"a command that this program does not know ({error}): {RUN_NEWER}") from None
        raise BadInput("command", f"not a command: {error}") from None
