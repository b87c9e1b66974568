"""Object storage in an S3 bucket, through obstore. Needs conditional writes (`If-None-Match`) and consistent listing.

A create is one request that nobody repeats: a retry inside the client would meet its own first attempt and look like
someone else's object. Reads may be repeated freely.

No request waits for a store that hangs, and none is cut because its body is large: a read may take as long as more
of it arrives, and a large body has time to be sent over a slow link.

Only `NoSuchKey` means that an object is absent. A 404 of any other kind (no such bucket, a proxy that knows no way to
it) says nothing about objects: taken for absence it would open regions without their data. Nor is every answer with
the status 200 an object: the page of a proxy in maintenance would be taken for a damaged one.
"""

import asyncio
import contextlib
import errno
import os
import re
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

import obstore
from obstore import exceptions
from obstore.store import S3Store

from groundwork.core.errors import AlreadyExists, BadInput, NotFound, StoreRefused, StoreUnavailable
from groundwork.objects.hedged import Hedge
from groundwork.objects.keys import check_key, check_prefix
from groundwork.objects.link import Link
from groundwork.objects.profiles import of_profile
from groundwork.runtime.config import ObjectStoreConfig

REQUEST_TIMEOUT_MS = 10_000  # without a sign of the store; a small body is sent within it, too
LARGE_BYTES = 4 << 20  # larger than any object of a lane
TIMED_BYTES = 128 << 10  # a larger body has time for all that share the line with it
_NEVER = timedelta(days=1)  # the client has a limit of its own, and knows no other way to have none
METADATA_SERVICE = "169.254.169.254"  # whom the client asks for credentials where the environment holds none
_KEYS = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_ROLE_SERVICE, _ROLE_TOKEN = "AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
_FIRST_ENDPOINT = "AWS_ENDPOINT_URL_S3"  # the client prefers it to any endpoint that it is told
_URL = re.compile(r"https?://([\w.-]+|\[[0-9A-Fa-f:.]+\])(:(?P<port>\d{1,5}))?(/\S*)?")
_PLAIN = re.compile(r"[\w.:/-]*", re.ASCII)  # what a bucket or a region may have, since they become part of a URL
_STATUS = re.compile(r"status code: (\d{3})")
_BEHIND_ITS_END = re.compile(r"status code: 416|Invalid range")  # the latter of stores that are no server
_WHOLE = "non-partial response"  # HTTP lets a server send it all; rclone does where the range has all of it
_SERVER = re.compile(r"https?://[^/\s]+")
_NO_CONNECTION = re.compile(r'kind: Connect,.*?(?:message|error): "([^"]+)"', re.DOTALL)
_CODE = re.compile(r"<Code>([\w.]+)</Code>(?:\s*<Message>([^<]*)</Message>)?")
_NOT_DELETED = re.compile(r"DeleteObjects request failed for key .*\(code: AccessDenied\)")  # its status is 200
_ASKED = re.compile(r"Error performing \w+ (\S+)")  # the client does not say that it was asking for credentials
_ROLE_OF_A_HOST = re.compile(r"https?://(169\.254\.170\.2/|[^/]+/latest/(api/token|meta-data/iam/))")
_REDIRECTED = "Received redirect without LOCATION"  # all that the client says of a 301 of S3
# What never passes by itself: credentials, rights, a bucket that is not there; and each code that has a cure.
_REFUSALS = frozenset({"401", "403", "404"})
_CURES = {
    "RequestTimeTooSkewed": "set this host's clock, which may differ from the store's by 15 minutes",
    "ExpiredToken": "renew AWS_SESSION_TOKEN and its keys and restart this process, or renew those of the profile",
    "NoSuchBucket": "correct s3_bucket or s3_endpoint",
    "AuthorizationHeaderMalformed": "correct s3_region or AWS_ACCESS_KEY_ID",
    "InvalidObjectState": "it was archived: have the store bring it back, and end the rule that archives objects",
    "NotImplemented": "use a store that knows conditional writes (If-None-Match)",
}
_CURE = "correct AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, their rights on the bucket, s3_region or s3_endpoint"


class ObstoreStore:
    """The ObjectStore port on any store that obstore knows. `reads` may retry by itself, `writes` must not."""

    def __init__(self, reads: Any, writes: Any, slowness: int = 1) -> None:
        self._reads = reads
        self._writes = writes
        self._gets, self._lists = Hedge(), Hedge()
        # Apart, since a quick put of a lane would take back the time that a file was given.
        self._large_link, self._link = Link(slowness=slowness), Link(slowness=slowness)

    async def create(self, key: str, body: bytes | memoryview) -> None:
        check_key(key)
        if len(body) > LARGE_BYTES and await self._is_there(key):
            raise AlreadyExists(f"{key} exists")
        link = self._large_link if len(body) > LARGE_BYTES else self._link
        try:
            with link.time_for(len(body) if len(body) > TIMED_BYTES else 0, REQUEST_TIMEOUT_MS / 1000) as time_s:
                async with asyncio.timeout(time_s):
                    await obstore.put_async(self._writes, key, body, mode="create", use_multipart=False)
        except TimeoutError as error:
            raise StoreUnavailable(f"create {key}: it took too long; its outcome is not known") from error
        except (exceptions.AlreadyExistsError, exceptions.PreconditionError) as error:
            # The client says so of a 409, too: it met another create, perhaps an earlier attempt, which may yet fail.
            if "status code: 409" in str(error) and not await self._is_there(key):
                raise StoreUnavailable(f"create {key}: it met another request; its outcome is not known") from error
            raise AlreadyExists(f"{key} exists") from error
        except (exceptions.BaseError, OSError) as error:
            raise _failure("create", key, error) from error

    async def _is_there(self, key: str) -> bool:
        """A server may refuse a second body before it has read it, and hang up: who is still sending never learns why.

        Then each attempt after one that landed without an answer would fail, and for ever.
        """
        try:
            await obstore.head_async(self._reads, key)
        except (exceptions.BaseError, OSError):
            return False  # where something else is wrong, the answer to the create says what
        return True

    async def get(self, key: str) -> bytes:
        check_key(key)
        try:
            return await self._body(key)
        except (exceptions.BaseError, OSError) as error:
            if _absent(error):
                raise NotFound(f"{key} does not exist") from error
            raise _failure("get", key, error) from error

    async def _body(self, key: str, options: Any = None) -> bytes:
        """What is slow is the beginning of an answer: the rest takes as long as it is large."""
        found = await self._gets.ask(lambda: obstore.get_async(self._reads, key, options=options))
        if found.meta["e_tag"] is None:
            raise StoreUnavailable(f"get {key}: the answer has no ETag, so it is no object: a proxy may be in the way")
        return bytes(await found.bytes_async())

    async def get_part(self, key: str, start: int, end: int) -> bytes:
        check_key(key)
        try:
            return await self._body(key, {"range": (start, end)})
        except (exceptions.BaseError, OSError) as error:
            if _absent(error):
                raise NotFound(f"{key} does not exist") from error
            if _BEHIND_ITS_END.search(str(error)):
                return b""
            if _WHOLE in str(error):
                return (await self.get(key))[start:end]
            raise _failure("get", key, error) from error

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        return await asyncio.gather(*(self._find(key) for key in keys))

    async def _find(self, key: str) -> bytes | None:
        try:
            return await self.get(key)
        except NotFound:
            return None

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        check_prefix(prefix)
        try:
            found = await self._lists.ask(
                lambda: obstore.list(self._reads, prefix or None, offset=start_after or None).collect_async()
            )
        except (exceptions.BaseError, OSError) as error:
            raise _failure("list", prefix, error) from error
        return sorted(meta["path"] for meta in found)

    async def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            check_key(key)
        try:
            await obstore.delete_async(self._reads, list(keys))
        except (exceptions.BaseError, OSError) as error:
            if not _absent(error):  # an absent key is fine; some stores say so
                raise _failure("delete", f"{len(keys)} keys", error) from error


def open_s3(config: ObjectStoreConfig, slowness: int = 1) -> ObstoreStore:
    """The store of `[object_store] s3_*`; credentials come from the environment, or a profile. Raises BadInput."""
    _check_secrets()
    # Amazon takes no put without a checksum where a bucket has Object Lock. The signature needs this one anyway.
    options: dict[str, Any] = {"conditional_put": "etag", "checksum_algorithm": "SHA256", **of_profile()}
    endpoint = _endpoint(config)
    if endpoint:
        options["endpoint"] = endpoint
    if config.s3_region:
        options["region"] = config.s3_region
    _check_names(config, options.get("region", ""))
    if "credential_provider" not in options and len(unset := [key for key in _KEYS if not os.environ.get(key)]) == 1:
        raise BadInput(unset[0], f"it is not set: set both {' and '.join(_KEYS)}, or neither")
    client: Any = {
        "timeout": _NEVER,
        "connect_timeout": timedelta(milliseconds=REQUEST_TIMEOUT_MS // 4),
        "allow_http": endpoint.startswith("http://"),
    }

    def store(retries: int, **limits: timedelta) -> Any:
        retry: Any = {"max_retries": retries, "retry_timeout": timedelta(milliseconds=REQUEST_TIMEOUT_MS)}
        return S3Store(
            config.s3_bucket, prefix=config.s3_prefix or None, client_options=client | limits, retry_config=retry,
            **options,
        )  # fmt: skip

    try:
        # The limit of a read begins anew with each piece that arrives. To a write it would say how long it may be sent.
        reads = store(3, read_timeout=timedelta(milliseconds=REQUEST_TIMEOUT_MS))
        return ObstoreStore(reads, writes=store(0), slowness=slowness)
    except exceptions.BaseError as error:
        raise BadInput("object_store.s3_bucket", f"cannot use {config.s3_bucket}: {error}") from error
    except ValueError as error:
        why = f"the prefix {config.s3_prefix!r} cannot be used: leave out empty parts, `.` and `..`"
        raise BadInput("object_store.s3_prefix", why) from error


def _check_secrets() -> None:
    """Raise BadInput for what no header of a request can have. The client would panic at it."""
    for name in (*_KEYS, "AWS_SESSION_TOKEN"):
        if not os.environ.get(name, "").isprintable():
            raise BadInput(name, "it has the end of a line or another control character in it: remove that")
    if os.environ.get(_KEYS[0]) or not os.environ.get(_ROLE_SERVICE):
        return  # the token is not used
    with contextlib.suppress(OSError):  # the file may come later, and the client says so while it is missing
        if not Path(os.environ.get(_ROLE_TOKEN, "")).read_text(errors="replace").isprintable():
            raise BadInput(_ROLE_TOKEN, "its file has the end of a line in it: write the token alone, as `printf` does")


def _check_names(config: ObjectStoreConfig, region: str) -> None:
    """Raise BadInput for a blank or the like in the bucket or the region. The client would panic at it."""
    named = {"object_store.s3_bucket": config.s3_bucket}
    if region:
        named["object_store.s3_region" if config.s3_region else "the region of the AWS profile"] = region
    else:
        variable = "AWS_REGION" if "AWS_REGION" in os.environ else "AWS_DEFAULT_REGION"
        named[variable] = os.environ.get(variable, "")
    for setting, name in named.items():
        if not _PLAIN.fullmatch(name):  # it is not quoted, since keys may have got into it
            raise BadInput(setting, "it has a blank or another character that no such name has: write the name alone")


def _endpoint(config: ObjectStoreConfig) -> str:
    """The URL of the store, or "" for Amazon's. Raises BadInput."""
    setting, url = "object_store.s3_endpoint", config.s3_endpoint
    if first := os.environ.get(_FIRST_ENDPOINT):
        if url and url.rstrip("/") != first.rstrip("/"):
            raise BadInput(
                _FIRST_ENDPOINT, f"{_shown(first)} is not {_shown(url)}, and objects would go there instead: unset it"
            )
        setting, url = _FIRST_ENDPOINT, first
    elif not url:
        setting, url = "AWS_ENDPOINT_URL", os.environ.get("AWS_ENDPOINT_URL", "")
    if "@" in url and not _URL.fullmatch(url):
        raise BadInput(setting, "it has keys in it: put them into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead")
    # The client would fail at its first request, with a page of its own defects.
    if url and not ((found := _URL.fullmatch(url)) and int(found["port"] or 0) < 1 << 16):
        raise BadInput(setting, f"{url} is no URL: write it as http://localhost:9000 or https://objects.example.net")
    return url


def _shown(url: str) -> str:
    """Without the keys that somebody may have put before its host."""
    return url.rpartition("@")[2]


def _absent(error: Exception) -> bool:
    """Whether the error says that there is no such object. Stores that are no server give no code."""
    if not isinstance(error, exceptions.NotFoundError | FileNotFoundError):
        return False
    status, code = _STATUS.search(str(error)), _CODE.search(str(error))
    return status is None or (code is not None and code[1] == "NoSuchKey")


def _giver_of_credentials(text: str) -> str:
    """Who has failed, where that was not the store but whoever gives a role its credentials."""
    url = asked[1] if (asked := _ASKED.search(text)) else ""
    if url == "REDACTED":  # it has the token in it
        return "STS, asked for AWS_ROLE_ARN with AWS_WEB_IDENTITY_TOKEN_FILE,"
    of_container = os.environ.get(_ROLE_SERVICE, "").rstrip("/")
    if url and (url.rstrip("/") == of_container or _ROLE_OF_A_HOST.match(url)):
        server = url.split("/")[2].rpartition("@")[2]  # its path may be all that it takes to get the credentials
        return f"the service for the role of this host or container, at {server},"
    return ""


def _without_credentials(text: str, request: str) -> StoreUnavailable | None:
    """What to say where the store was not even asked. A service that is overloaded or fails will give them later."""
    status, code, unreachable = _STATUS.search(text), _CODE.search(text), _NO_CONNECTION.search(text)
    if METADATA_SERVICE in text and (not status or status[1] in _REFUSALS):
        return StoreRefused(
            f"{request}: there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
        )
    if not (giver := _giver_of_credentials(text)):
        return None
    why = status[1] if status else unreachable[1] if unreachable else "no answer"
    why += f" {code[1]} ({code[2]})" if code else ""
    kind = StoreRefused if status and status[1] in _REFUSALS else StoreUnavailable
    return kind(f"{request}: {giver} gives no credentials: {why}: look at that service and the role, not at the store")


def _failure(what: str, key: str, error: Exception) -> StoreUnavailable:
    text = str(error)
    if failure := _without_credentials(text, f"{what} {key}"):
        return failure
    if _NOT_DELETED.search(text):
        return StoreRefused(f"{what} {key}: the object store says AccessDenied: allow s3:DeleteObject on the bucket")
    if _REDIRECTED in text:
        return StoreRefused(f"{what} {key}: the bucket is somewhere else: correct s3_region or s3_endpoint")
    status, code = _STATUS.search(text), _CODE.search(text)
    if status and (code or status[1] in _REFUSALS):
        said = f"{status[1]} {code[1]} ({code[2]})" if code else f"{status[1]}, which is no answer of S3"
        if code and status[1] not in _REFUSALS and code[1] not in _CURES:
            return StoreUnavailable(f"{what} {key}: the object store says {said}; its outcome is not known")
        cure = _CURES.get(code[1], _CURE) if code else "correct s3_endpoint"
        return StoreRefused(f"{what} {key}: the object store does not let this process in: {said}: {cure}")
    server, unreachable = _SERVER.search(text), _NO_CONNECTION.search(text)
    if server and unreachable:
        cure = "start the store, or correct s3_endpoint"
        return StoreUnavailable(f"{what} {key}: {server[0]} cannot be reached: {unreachable[1]}: {cure}")
    number = getattr(error, "errno", None)
    short = errno.errorcode.get(number, "") if number else ""
    return StoreUnavailable(f"{what} {key}: {short or text.splitlines()[0]}; its outcome is not known")
