"""A TCP proxy on loopback that drops and stalls connections."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable


class Proxy:
    """Forwards connections to a port, which can change when the broker restarts.

    | Mode    | Effect |
    | ------- | ------ |
    | `up`    | Forwards everything. |
    | `cut`   | Resets the open connections, and forwards new ones. |
    | `down`  | Resets the open connections, and stops listening. |
    | `stall` | Keeps connections open but forwards nothing, not even a close. |
    | `clog`  | Stalls the open connections, and forwards new ones. |
    | `mute`  | Forwards requests and holds back the responses. |
    """

    def __init__(self, target: Callable[[], int]) -> None:
        # This socket never listens. It reserves the port while the proxy is down.
        self._reservation = socket.socket()
        self._reservation.bind(("127.0.0.1", 0))
        self._reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        self.port: int = self._reservation.getsockname()[1]
        #: The number of connections so far.
        self.connections = 0
        #: A request that contains these bytes sets this mode, once, before it is forwarded.
        self.trigger: tuple[bytes, str] | None = None
        self._target = target
        self._requests, self._responses = asyncio.Event(), asyncio.Event()
        #: The gates of the connections that `clog` has stalled.
        self._clogged: list[asyncio.Event] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server | None = None

    async def set_mode(self, mode: str) -> None:
        if mode not in ("up", "cut", "down", "stall", "clog", "mute"):
            raise ValueError(f"unknown proxy mode {mode!r}")
        if mode == "down" and self._server:
            self._server.close()
            self._server = None
        if mode in ("cut", "down"):
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
        if mode == "clog":
            self._clogged += [self._requests, self._responses]
            self._requests, self._responses = asyncio.Event(), asyncio.Event()
        for gate in self._clogged:
            (gate.clear if mode == "clog" else gate.set)()
        (self._requests.clear if mode == "stall" else self._requests.set)()
        (self._responses.clear if mode in ("stall", "mute") else self._responses.set)()
        if mode != "down" and not self._server:
            self._server = await asyncio.start_server(
                self._accept, "127.0.0.1", self.port, reuse_port=True, limit=1 << 20
            )

    async def close(self) -> None:
        await self.set_mode("down")
        self._reservation.close()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        if not self._server:
            writer.transport.abort()
            return
        task = asyncio.create_task(self._forward(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: writer.transport.abort())

    async def _check_trigger(self, data: bytes) -> None:
        if self.trigger and self.trigger[0] in data:
            mode, self.trigger = self.trigger[1], None
            # The mode can cancel the calling task.
            await asyncio.shield(self.set_mode(mode))

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            responses, requests = await asyncio.open_connection("127.0.0.1", self._target())
        except OSError:
            return
        try:
            await asyncio.gather(
                _pump(reader, requests, self._requests, self._check_trigger),
                _pump(responses, writer, self._responses),
            )
        finally:
            requests.transport.abort()


async def _pump(
    source: asyncio.StreamReader,
    sink: asyncio.StreamWriter,
    gate: asyncio.Event,
    on_data: Callable[[bytes], Awaitable[None]] | None = None,
) -> None:
    with contextlib.suppress(OSError):
        while data := await source.read(1 << 20):
            if on_data:
                await on_data(data)
            await gate.wait()
            sink.write(data)
            await sink.drain()
    await gate.wait()
    sink.close()
    with contextlib.suppress(OSError):
        await sink.wait_closed()
