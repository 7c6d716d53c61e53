"""The files that say who a client is, and which cluster it trusts.

Invariant: a file as Windows or an editor saves it means the same as a clean one. No error shows what a file contains.
"""

import codecs
import os
import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn, Self

from lockstep.arguments import text
from lockstep.errors import InvalidArgumentError

__all__ = ["Credentials"]

File = Path | str | None
# A node takes 16 KiB of headers. Beyond that HTTP/2 refuses the call, which looks like an outage.
_MAX_TOKEN_BYTES = 16_000
# As in lockstepctl: far more than any bundle of certificates has.
_MAX_FILE_MIB = 16


class _MissingFileError(InvalidArgumentError, FileNotFoundError):
    """A file that was named is not there."""


@dataclass(frozen=True)
class Credentials:
    """Their paths, or the token itself."""

    authority: Path | None
    certificate: Path | None
    key: Path | None
    token_file: Path | None
    token: str | None = field(default=None, repr=False)

    @classmethod
    def of(cls, authority: File, certificate: File, key: File, token_file: File, token: str | None = None) -> Self:
        """What the caller names, and else what the variables of `lockstepctl` do. An empty name is no file."""
        if authority is None:
            authority = _variable("LOCKSTEP_CA")
        # A caller that says who it is must not be somebody else as well.
        if certificate is None and key is None and token_file is None and token is None:
            certificate, token_file = _variable("LOCKSTEP_CERT"), _variable("LOCKSTEP_TOKEN_FILE")
            key = _variable("LOCKSTEP_KEY")
            # Under `lockstepctl queue consume --exec`, that is the key of the message.
            if not key or key == _variable("LOCKSTEP_MESSAGE_KEY"):
                key = _variable("LOCKSTEP_CERT_KEY")
            key = certificate and key
        paths = [Path(path) if path else None for path in (authority, certificate, key, token_file)]
        return cls(paths[0], paths[1], paths[2], paths[3], None if token is None else text("token", token).strip())

    def __post_init__(self) -> None:
        """Check what belongs together."""
        if self.token is not None and self.token_file is not None:
            raise InvalidArgumentError("give either token= or token_file=, not both")
        if (self.certificate is None) != (self.key is None) or (self.certificate and not self.authority):
            raise InvalidArgumentError(
                "a client's certificate needs its key and the cluster's CA certificate: give all three, "
                "as certificate=, key= and authority=, or as LOCKSTEP_CERT, LOCKSTEP_KEY and LOCKSTEP_CA"
            )

    def tls(self) -> tuple[bytes, bytes | None, bytes | None] | None:
        """What connections are opened with; None for plain text."""
        if self.authority is None:
            return None
        authority = _pem(self.authority, "CERTIFICATE", "authority= or LOCKSTEP_CA")
        try:
            context = ssl.create_default_context(cadata=authority.decode())
        except ssl.SSLError as error:
            raise InvalidArgumentError(f"{self.authority} has a damaged certificate: {error}") from None
        if self.certificate is None or self.key is None:
            return authority, None, None
        certificate = _pem(self.certificate, "CERTIFICATE", "certificate= or LOCKSTEP_CERT")
        key = _pem(self.key, "PRIVATE KEY", "key= or LOCKSTEP_KEY")
        try:
            context.load_cert_chain(self.certificate, self.key, password=self._refuse_password)
        except ssl.SSLError as error:
            # OpenSSL reads the files themselves, and not in every form; then only the handshake can tell.
            is_clean = (certificate, key) == (_read_bytes(self.certificate), _read_bytes(self.key))
            if is_clean or error.reason == "KEY_VALUES_MISMATCH":
                raise InvalidArgumentError(f"{self.certificate} and {self.key} do not fit: {error}") from None
        return authority, key, certificate

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """What every call carries."""
        if self.token_file is not None:
            source, token = str(self.token_file), _read(self.token_file, "token_file= or LOCKSTEP_TOKEN_FILE").strip()
        elif self.token is not None:
            source, token = "token=", self.token
        else:
            return ()
        if not token:
            raise InvalidArgumentError(f"{source} has no token")
        if not (token.isascii() and token.isprintable()):
            raise InvalidArgumentError(f"{source} must have one token, and nothing else")
        if len(token) > _MAX_TOKEN_BYTES:
            raise InvalidArgumentError(f"{source} has over {_MAX_TOKEN_BYTES:,} bytes: get a token with fewer groups")
        return (("authorization", f"Bearer {token}"),)

    def _refuse_password(self) -> NoReturn:
        raise InvalidArgumentError(f"{self.key} is encrypted: decrypt it, for example with `openssl pkey`")


def _variable(name: str) -> str:
    return os.environ.get(name, "").strip()


def _read_bytes(path: Path) -> bytes:
    """The bytes of a file, up to a limit that also holds for a pipe or a device."""
    data = bytearray()
    with path.open("rb", buffering=0) as file:
        # In pieces, because a read allocates all that it asks for, and a token is read for every call.
        while piece := file.read(1 << 16):
            data += piece
            if len(data) > _MAX_FILE_MIB << 20:
                raise InvalidArgumentError(
                    f"{path} is larger than the limit of {_MAX_FILE_MIB} MiB: check that it is the right file"
                )
    return bytes(data)


def _read(path: Path, named_by: str) -> str:
    """The text of a file, without byte order marks: joined files have several."""
    try:
        data = _read_bytes(path)
    except FileNotFoundError:
        raise _MissingFileError(f"there is no file {path}, which {named_by} names") from None
    encoding = "utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8"
    return data.decode(encoding, errors="replace").replace("\ufeff", "")


def _pem(path: Path, label: str, named_by: str) -> bytes:
    """The blocks of a file whose label ends so, without blank lines, indentation and text between them."""
    blocks = re.findall(rf"-----BEGIN [A-Z ]*{label}-----.*?-----END [A-Z ]*-----", _read(path, named_by), re.DOTALL)
    if not blocks:
        raise InvalidArgumentError(f"{path}, which {named_by} names, has no {label.lower()} in PEM")
    lines = (line.strip() for block in blocks for line in block.splitlines())
    return "".join(f"{line}\n" for line in lines if line).encode("ascii", errors="replace")
