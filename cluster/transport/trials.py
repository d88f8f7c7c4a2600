"""Tests whether each connected peer would accept a new connection.

Connections live for months, and outlast the certificate or key with which they began.
Without these tests (trials), a wrong certificate or key would show only when a replica
restarts. That replica could not reconnect, and the restart of a second replica could
then cost the quorum.

A trial is a handshake up to the peer's first answer, which comes only if the peer has
accepted our certificate or knows our key. (A completed TLS 1.3 handshake proves
nothing, as the peer checks our certificate after the handshake has ended on our side.)
Then the trial disconnects. Our established connections with the peer are not affected.

A changed certificate or key comes into use once a peer accepts it and no peer refuses
it. A peer's refusal still counts while that peer is disconnected, for example during
its restart.
"""

import asyncio
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from cluster.ports import Report
from cluster.status import Trouble, TroubleCode
from cluster.transport import wire
from cluster.transport.credentials import Credentials, name_of
from cluster.transport.framing import PREFIX_BYTES, framed
from cluster.transport.handshake import Initiator, Party
from cluster.transport.reasons import HandshakeFailed, Reason
from cluster.transport.settings import Address, LinkLimits, Way
from cluster.transport.tls import peer_names
from cluster.transport.verdicts import (
    SILENTLY_REFUSED,
    combined,
    explained,
    refused_certificate,
    why_refused,
    why_untrusted,
)

# The test handshakes are repeated while peers refuse our credentials (certificate or
# shared key), or while new credentials are still untested. The pause between the
# repetitions doubles up to this limit.
RETRY_MAX_S = 5.0
# If a peer closes the connection without a reason, we try once more after this pause.
# The peer may just have been shutting down, and not refusing our certificate.
ASK_AGAIN_S = 0.5


class Trials:
    """Runs trial handshakes, which test whether the peers accept our credentials.

    ``addresses()`` maps each peer to its address, or to None if it is not connected.

    ``knows_trials(peer)`` is false if the peer runs an older version, which logs each
    trial as a rejected connection. Such a peer is tested only while we have new
    credentials to test, or if its last trial has failed.

    ``judged(name, accepted, refused)`` is called after each round of trials that has
    tested new credentials. ``name`` is ``certificate`` or ``key``. ``accepted`` lists
    the peers that accept the new credential, and ``refused`` maps each peer that
    refuses it to the reason. For a shared key, the reason is empty.
    """

    def __init__(
        self,
        node_id: str,
        credentials: Credentials,
        *,
        addresses: Callable[[], Mapping[str, Address | None]],
        knows_trials: Callable[[str], bool],
        limits: LinkLimits,
        judged: Callable[[str, list[str], dict[str, str]], None],
        report: Report,
    ) -> None:
        self._node_id = node_id
        self._credentials = credentials
        self._addresses = addresses
        self._knows_trials = knows_trials
        self._limits = limits
        self._judged = judged
        self._report = report
        self._changed = False
        # Why peers refuse our new credentials. Maps the kind of credential
        # (``certificate`` or ``key``) to a dict of the reasons by peer id.
        self._refusals: dict[str, dict[str, str]] = {}
        # Maps a peer to the reason why a new connection to it would fail.
        self.problems: dict[str, Trouble] = {}

    def hurry(self) -> None:
        """Note that the key or certificate files have changed.

        Peers are then retested: the test handshakes start at the next check of those
        files. Refusals of the former credentials are forgotten.
        """
        self._changed = True
        self._refusals.clear()

    async def run(self) -> None:
        """Watch the credential files and run test handshakes, until cancelled."""
        loop, limits = asyncio.get_running_loop(), self._limits
        due_at_s, retry_s = loop.time() + limits.try_every_s, limits.look_every_s
        while True:
            await asyncio.sleep(limits.look_every_s)
            self._credentials.look()
            if self._changed:
                self._changed, due_at_s, retry_s = False, 0.0, limits.look_every_s
            if loop.time() < due_at_s:
                continue
            try:
                if await asyncio.to_thread(self._credentials.is_changed_unseen):
                    self._credentials.read_again()
                await self.round()
            except Exception as error:
                # Established connections do not depend on these test handshakes, so
                # only log the error.
                self._report("could not try new connections", {"reason": repr(error)})
            is_settled = not self.problems and not self._credentials.offered
            due_at_s = loop.time() + (limits.try_every_s if is_settled else retry_s)
            retry_s = min(2 * retry_s, RETRY_MAX_S)

    async def round(self) -> None:
        """Test a handshake with each peer, and adopt new credentials if accepted."""
        ways = [way for way in self._credentials.ways() if name_of(way.security)]
        peers = self._addresses()
        has_offer = any(way.is_offered for way in ways)
        addresses = {
            peer: at
            for peer, at in peers.items()
            if at is not None
            and (has_offer or peer in self.problems or self._knows_trials(peer))
        }
        said = await asyncio.gather(
            *(self._try(peer, address, ways) for peer, address in addresses.items())
        )
        if self._changed:
            # The results are outdated, since the credential files have changed
            # meanwhile.
            return
        by_peer = dict(zip(addresses, said, strict=True))
        self._note(
            {
                peer: combined([*filter(None, tried.values())])
                for peer, tried in by_peer.items()
                if tried and all(tried.values())
            }
        )
        for way in ways:
            if way.is_offered:
                answers = {
                    p: tried[way] for p, tried in by_peer.items() if way in tried
                }
                self._judge(name_of(way.security), answers)

    def _note(self, problems: dict[str, Trouble]) -> None:
        former, self.problems = self.problems, problems
        for peer, trouble in problems.items():
            if former.get(peer) != trouble:
                event = "a new connection to a peer would fail"
                self._report(event, {"peer": peer, "reason": trouble.text})

    def _judge(self, name: str, answers: dict[str, Trouble | None]) -> None:
        accepted = [peer for peer, trouble in answers.items() if trouble is None]
        now = {
            peer: trouble.certificate_problem
            for peer, trouble in answers.items()
            if trouble and TroubleCode.THEIR_CERTIFICATE not in trouble.codes
        }
        refused = self._refusals[name] = {
            peer: text
            for peer, text in (self._refusals.get(name, {}) | now).items()
            if peer in self._addresses() and peer not in accepted
        }
        if accepted and not refused:
            self._credentials.settle(name)
        self._judged(name, accepted, refused)

    async def _try(
        self, peer: str, address: Address, ways: Sequence[Way]
    ) -> dict[Way, Trouble | None]:
        """Test whether one peer accepts our credentials (``ways``), in order.

        The returned dict maps each tested credential to the reason why the peer refuses
        it, or to None if the peer accepts it. A credential is left out if the peer did
        not answer, or does not support that kind of credential.

        New credentials are always tested. Credentials that are already in use are
        skipped once the peer has accepted an earlier one in ``ways``.
        """
        said: dict[Way, Trouble | None] = {}
        for way in ways:
            if way.is_offered or None not in said.values():
                with suppress(_NoAnswer):
                    trouble = await self._greet(peer, address, way)
                    if trouble == SILENTLY_REFUSED:
                        await asyncio.sleep(ASK_AGAIN_S)
                        trouble = await self._greet(peer, address, way)
                    said[way] = trouble
        return said

    async def _greet(self, peer: str, address: Address, way: Way) -> Trouble | None:
        """Run one trial handshake; return why it was refused, or None if it succeeds.

        Raises _NoAnswer.
        """
        writer = None
        is_tls = way.context is not None
        try:
            async with asyncio.timeout(self._limits.handshake_s):
                reader, writer = await asyncio.open_connection(
                    *address, ssl=way.context, server_hostname="" if is_tls else None
                )
                tls = writer.get_extra_info("ssl_object")
                names = peer_names(tls.getpeercert(True)) if is_tls else frozenset()
                party = Party(self._node_id, way.security, bytes, lambda *_: None)
                writer.write(framed(Initiator(party, peer, names=names).start()))
                length = int.from_bytes(await reader.readexactly(PREFIX_BYTES), "big")
                if length > self._limits.hello_bytes + wire.OVERHEAD_BYTES:
                    raise _NoAnswer
                wire.decode_answer(await reader.readexactly(length), party.mode)
        except HandshakeFailed as failed:
            trouble = explained(failed)
            if trouble.certificate_problem or Reason.UNKNOWN_KEY in trouble.codes:
                return trouble
            raise _NoAnswer from failed
        except ssl.SSLCertVerificationError as error:
            return refused_certificate(why_untrusted(error), is_ours=False)
        except (OSError, EOFError, TimeoutError) as error:
            if writer is None or not is_tls:
                raise _NoAnswer from error
            why = why_refused(error)
            if not why and isinstance(error, TimeoutError):
                raise _NoAnswer from error
            return refused_certificate(why, is_ours=True) if why else SILENTLY_REFUSED
        finally:
            if writer is not None:
                writer.close()
        return None


class _NoAnswer(Exception):
    """The test handshake did not show whether the peer accepts our credentials."""
