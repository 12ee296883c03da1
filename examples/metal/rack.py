#!/usr/bin/env python3
"""Runs a command beside a rack of blank virtual servers, in a network that has no way out.

    rack.py DIR --machine bios --machine uefi,tpm,memory=1024 -- COMMAND...

COMMAND has two interfaces: boot0 (10.93.0.1/16) on the machines' switch, and bmc0 (10.94.0.1/24). Everything ends with
it, and only DIR stays: a second run in the same DIR is the same rack after a power cut. All machines are off at first.

Machine N, from 1 to 9, has
  the MAC 52:54:00:93:00:0N and the serial number RACK-N;
  a blank disk SYSTEM-N, and a disk DATA-N with a file system;
  a BMC at 10.94.0.1N (user admin, password rack-test) with IPMI, and with Redfish if sushy-tools is installed;
  the files DIR/mN/console and DIR/mN/events.

A machine is `bios`, `uefi`, `secure` (UEFI with Secure Boot) or `bmc-only` (it prints a line each second). Options:
  memory=MB, cpus=N, disk=GB   its size: by default 768, 1 and 10
  cards=N                      further cards from enp0s16 on, at a second switch with a server at 10.95.0.1/24
  raid                         SYSTEM-N is one of two volumes with that serial number; the larger one is blank, too
  old-system                   UEFI keeps its own boot order, and the folder DIR/mN/old is the first disk in it
  tpm                          a TPM 2.0
  order=disk                   the disk is the first boot device, not the network
  post=SECONDS                 a self-test before each boot
  stp=SECONDS                  its switch port forwards nothing at first
  clock=DATE                   its hardware clock, such as 2010-01-01
  stays-off                    it does not turn itself on after a power cut
  etag                         Redfish demands If-Match
  forgets                      the BMC accepts a boot device, and drops it

While COMMAND runs, with DIR also in $RACK:
    rack.py DIR --do cut-power | restore-power     for all machines and BMCs
    rack.py DIR --do on N | off N | reset N        the buttons of a machine; it also wakes on LAN
    rack.py DIR --do new-card N                    from its next boot, its MAC is 52:54:00:93:00:1N
    rack.py DIR --do power N | console N           prints its state, or its console

It needs root, and Debian's packages qemu-system-x86, ovmf, ipxe-qemu, openipmi, iproute2 and e2fsprogs; depending on
the options also swtpm and dnsmasq-base, and openssl for Redfish.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import contextlib
import functools
import http.server
import importlib
import importlib.util
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

USER, PASSWORD = "admin", "rack-test"
RUN = Path("/run/rack")
FIRMWARES = ("bios", "uefi", "secure", "bmc-only")
NUMBERS = {"memory": 768, "cpus": 1, "disk": 10, "post": 0, "stp": 0, "cards": 0}
FLAGS = ("tpm", "raid", "old-system", "stays-off", "etag", "forgets", "order=disk", "order=network")
# Boot devices as Redfish and as ipmi_sim name them.
DEVICES = {"None": "none", "Pxe": "pxe", "Hdd": "default"}

# ipmi_sim runs this for each chassis command, so it must start quickly.
CHASSIS = """#!{python} -IS
import _socket, sys
link = _socket.socket(_socket.AF_UNIX)
link.connect("{socket}")
link.sendall(" ".join(sys.argv[1:]).encode() + b"\\n")
sys.stdout.buffer.write(link.recv(100))
"""

BMC = """name "m{n}"
set_working_mc 0x20
user 2 true "{user}" "{password}" admin 10 md5
chassis_control "{chassis} chassis {n}"
sol "tcp:127.0.0.1:{console}" 115200
serial 15 127.0.0.1 {in_band} codec VM
startlan 1
  addr {address} 623
  guid {guid}
  priv_limit admin
  allowed_auths_admin md5
endlan
"""
BMC_DEVICE = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 1 1 0 0x87 0 1\nsel_enable 0x20 100 0x0a\nmc_enable 0x20\n"


@dataclass(frozen=True)
class Model:
    """What `--machine` says."""

    firmware: str
    numbers: dict[str, int]
    flags: frozenset[str]
    clock: str


def model(text: str) -> Model:
    firmware, *options = text.split(",")
    if firmware not in FIRMWARES:
        raise argparse.ArgumentTypeError(f"a machine is one of {', '.join(FIRMWARES)}")
    numbers, clock = dict(NUMBERS), "utc"
    for option in options:
        name, _, value = option.partition("=")
        if name in NUMBERS and value.isdigit():
            numbers[name] = int(value)
        elif name == "clock" and value:
            clock = value
        elif option not in FLAGS:
            raise argparse.ArgumentTypeError(f"unknown option `{option}`; --help lists them")
    return Model(firmware, numbers, frozenset(options) & frozenset(FLAGS), clock)


def run(*words: str | Path) -> None:
    subprocess.run(words, check=True, stdin=subprocess.DEVNULL)


def ip(line: str) -> None:
    run("ip", *line.split())


@functools.cache
def reconnect_option() -> str:
    """QEMU crashes if the BMC is connected before the machine exists; with this option it connects afterwards."""
    printed = subprocess.run(["qemu-system-x86_64", "--version"], check=True, capture_output=True, text=True).stdout
    version = [int(number) for number in re.findall(r"\d+", printed)[:2]]
    return "reconnect-ms=1000" if version >= [9, 2] else "reconnect=1"


async def start(log: Path, *words: str | Path, **options: Any) -> asyncio.subprocess.Process:
    """Starts a process that Ctrl-C does not reach."""
    with log.open("ab") as file:
        options = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file, **options}
        return await asyncio.create_subprocess_exec(*words, start_new_session=True, **options)


async def end(process: asyncio.subprocess.Process) -> None:
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def until_bound(process: asyncio.subprocess.Process, port: int, log: Path) -> None:
    """Waits until a server has opened its UDP port."""
    while process.returncode is None:
        with contextlib.suppress(OSError):
            sockets = {os.readlink(link) for link in Path(f"/proc/{process.pid}/fd").iterdir()}
            rows = [row.split() for row in Path(f"/proc/{process.pid}/net/udp").read_text().splitlines()[1:]]
            if any(row[1].endswith(f":{port:04X}") and f"socket:[{row[9]}]" in sockets for row in rows):
                return
        await asyncio.sleep(0.02)
    sys.exit(f"error: a server of the rack has ended:\n{log.read_text()}")


class Machine:
    """A server with its BMC. Each boot is a new QEMU process, since the boot order is one of its arguments."""

    def __init__(self, number: int, kind: Model, rack: Path, use_kvm: bool) -> None:
        self.number, self.kind, self.use_kvm = number, kind, use_kvm
        self.folder = rack / f"m{number}"
        self.mac = f"52:54:00:93:00:0{number}"
        self.uuid = f"93010203-0405-4607-8809-00000000000{number}"
        self.bmc_address = f"10.94.0.1{number}"
        self.device, self.is_once = "None", True
        self.life: asyncio.Task[None] | None = None
        self.was_on = False
        self.bmc: asyncio.subprocess.Process | None = None
        self.monitor: asyncio.StreamWriter | None = None
        self.keyboard: asyncio.StreamWriter | None = None
        self.viewer: asyncio.StreamWriter | None = None
        self.turn = asyncio.Lock()

    @property
    def is_on(self) -> bool:
        return self.life is not None and not self.life.done()

    def log(self, event: str) -> None:
        with (self.folder / "events").open("a") as events:
            print(time.strftime("%T"), event, file=events)

    async def install(self) -> None:
        for name in ("bmc", "tpm", "old"):
            (self.folder / name).mkdir(parents=True, exist_ok=True)
        for name in ("console", "events", "system", "volume"):
            (self.folder / name).touch()
        if self.kind.firmware != "bmc-only" and not (self.folder / "data").exists():
            os.truncate(self.folder / "system", self.kind.numbers["disk"] << 30)
            os.truncate(self.folder / "volume", self.kind.numbers["disk"] << 31)
            (self.folder / "data").touch()
            run("mke2fs", "-q", "-t", "ext4", "-L", "keep", self.folder / "data", "16M")
        ip(f"tuntap add m{self.number} mode tap")
        ip(f"link set m{self.number} up")
        for card in range(self.kind.numbers["cards"]):
            ip(f"tuntap add m{self.number}c{card} mode tap")
            ip(f"link set m{self.number}c{card} up master outside")
        ip(f"address add {self.bmc_address}/24 dev bmcs")
        self.console_server = await asyncio.start_server(self.serial_over_lan, "127.0.0.1", 0)
        await self.start_bmc()

    async def start_bmc(self) -> None:
        settings, log = self.folder / "bmc.conf", self.folder / "bmc.log"
        text = BMC.format(
            n=self.number,
            user=USER,
            password=PASSWORD,
            chassis=RUN / "chassis",
            console=self.console_server.sockets[0].getsockname()[1],
            in_band=9000 + self.number,
            address=self.bmc_address,
            guid=self.uuid.replace("-", ""),
        )
        settings.write_text(text)
        self.bmc = await start(log, "ipmi_sim", "-n", "-c", settings, "-f", RUN / "bmc", "-s", self.folder / "bmc")
        await until_bound(self.bmc, 623, log)

    async def serial_over_lan(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.viewer = writer
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            while keys := await reader.read(4096):
                if self.keyboard:
                    self.keyboard.write(keys)

    def show(self, output: bytes) -> None:
        with (self.folder / "console").open("ab") as console:
            console.write(output)
        if self.viewer and not self.viewer.is_closing() and self.viewer.transport.get_write_buffer_size() < 1 << 20:
            self.viewer.write(output)

    def set_device(self, device: str, is_once: bool) -> None:
        self.log(f"boot device {device}, {'once' if is_once else 'always'}")
        if "forgets" not in self.kind.flags:
            self.device, self.is_once = device, is_once

    async def power(self, action: str) -> None:
        """Takes the names of Redfish's reset types."""
        async with self.turn:
            self.log(action)
            stays_on = action in ("On", "ForceOn") or (action.endswith("Restart") and self.is_on)
            if action == "GracefulShutdown" and self.kind.firmware != "bmc-only":
                if self.monitor:
                    self.monitor.write(b'{"execute": "system_powerdown"}\n')
            elif self.life and action not in ("On", "ForceOn"):
                self.life.cancel()
                await asyncio.wait([self.life])
            if stays_on and not self.is_on:
                self.life = asyncio.create_task(self.live())

    async def live(self) -> None:
        while True:
            await asyncio.sleep(self.kind.numbers["post"])
            from_disk = self.device == "Hdd" or (self.device == "None" and "order=disk" in self.kind.flags)
            self.log(f"boots, {'disk' if from_disk else 'network'} first")
            if self.is_once:
                self.device = "None"
            while self.kind.firmware == "bmc-only":
                self.show(f"RACK-{self.number} is on\r\n".encode())
                await asyncio.sleep(1)
            has_rebooted = await self.boot(from_disk)
            self.log("has rebooted itself" if has_rebooted else "has turned itself off")
            if not has_rebooted:
                return

    async def boot(self, from_disk: bool) -> bool:
        """Returns whether the guest has asked for a reboot."""
        async with contextlib.AsyncExitStack() as parts:
            ip(f"link set m{self.number} nomaster")
            delay = self.kind.numbers["stp"]
            parts.callback(
                asyncio.get_running_loop().call_later(delay, ip, f"link set m{self.number} master switch").cancel
            )
            words, log = self.qemu(from_disk), self.folder / "qemu.log"
            monitor, of_qemu = socket.socketpair()
            passed = [parts.enter_context(of_qemu)]
            words += ["-chardev", f"socket,id=monitor,fd={of_qemu.fileno()}", "-mon", "monitor,mode=control"]
            if "tpm" in self.kind.flags:
                tpm, of_swtpm = map(parts.enter_context, socket.socketpair())
                command = f"swtpm socket --tpm2 --tpmstate dir=tpm --ctrl type=unixio,clientfd={of_swtpm.fileno()}"
                swtpm = await start(log, *command.split(), cwd=self.folder, pass_fds=[of_swtpm.fileno()])
                parts.push_async_callback(end, swtpm)
                passed.append(tpm)
                words += ["-chardev", f"socket,id=swtpm,fd={tpm.fileno()}", "-tpmdev", "emulator,id=tpm,chardev=swtpm"]
                words += ["-device", "tpm-tis,tpmdev=tpm"]
            pipe, numbers = subprocess.PIPE, [each.fileno() for each in passed]
            qemu = await start(log, *words, cwd=self.folder, stdin=pipe, stdout=pipe, pass_fds=numbers)
            parts.push_async_callback(end, qemu)
            of_qemu.close()
            events, self.monitor = await asyncio.open_unix_connection(sock=monitor)
            parts.callback(self.monitor.close)
            self.monitor.write(b'{"execute": "qmp_capabilities"}\n')
            self.keyboard = qemu.stdin
            while qemu.stdout and (output := await qemu.stdout.read(4096)):
                self.show(output)
            if await qemu.wait() != 0:
                print(
                    f"rack: machine {self.number} has failed with status {qemu.returncode}:\n{log.read_text()[-1000:]}",
                    file=sys.stderr,
                )
                return False
            return b'"guest-reset"' in await events.read()

    def drives_and_cards(self, from_disk: bool) -> list[tuple[str, str]]:
        n, flags = self.number, self.kind.flags

        def place(index: int) -> str:
            """With any such option, OVMF replaces its own boot order."""
            has_order = "old-system" in flags and (self.folder / "VARS_4M").exists()
            return "" if from_disk and has_order else f",bootindex={index}"

        # SeaBIOS boots by the iPXE in the card's ROM. Without a ROM, OVMF uses its own PXE client.
        is_bios = self.kind.firmware == "bios"
        card = "e1000,romfile=/usr/lib/ipxe/qemu/pxe-e1000.rom" if is_bios else "virtio-net-pci,romfile="
        options = [
            ("netdev", f"tap,id=cable,ifname=m{n},script=no,downscript=no"),
            ("device", f"{card},netdev=cable,mac={self.mac}{place(3 if from_disk else 0)}"),
            ("drive", "if=none,id=data,format=raw,file=data"),
            ("device", f"ide-hd,bus=ide.0,drive=data,serial=DATA-{n}"),
            ("drive", "if=none,id=system,format=raw,cache=unsafe,discard=unmap,file=system"),
        ]
        if "raid" in flags:
            options += [
                # The OVMF of Debian 12 finds only the first disk of a controller.
                *(("device", f"virtio-scsi-pci,id={name}") for name in ("a", "b")),
                ("drive", "if=none,id=volume,format=raw,file=volume"),
                ("device", f"scsi-hd,bus=a.0,drive=volume,serial=SYSTEM-{n},wwn=0x5000000000000002"),
                ("device", f"scsi-hd,bus=b.0,drive=system,serial=SYSTEM-{n},wwn=0x5000000000000001{place(2)}"),
            ]
        else:
            options.append(("device", f"ide-hd,bus=ide.1,drive=system,serial=SYSTEM-{n}{place(2)}"))
        if "old-system" in flags:
            options.append(("drive", "if=none,id=old,format=raw,readonly=on,file=fat:old"))
            options.append(("device", f"virtio-blk-pci,drive=old,serial=OLD-{n}{place(1)}"))
        for more in range(self.kind.numbers["cards"]):
            options.append(("netdev", f"tap,id=c{more},ifname=m{n}c{more},script=no,downscript=no"))
            options.append(("device", f"e1000,romfile=,netdev=c{more},addr=1{more},mac=52:54:00:95:0{more}:0{n}"))
        return options

    def qemu(self, from_disk: bool) -> list[str]:
        n, firmware = self.number, self.kind.firmware
        options = [
            ("machine", f"q35,graphics=off,smm={'on' if firmware == 'secure' else 'off'}"),
            *([("accel", "kvm"), ("cpu", "host")] if self.use_kvm else [("accel", "tcg"), ("cpu", "Westmere")]),
            ("m", str(self.kind.numbers["memory"])),
            ("smp", str(self.kind.numbers["cpus"])),
            ("uuid", self.uuid),
            ("smbios", f"type=1,serial=RACK-{n}"),
            ("rtc", f"base={self.kind.clock}"),
            ("display", "none"),
            ("chardev", "stdio,id=console,signal=off"),
            ("serial", "chardev:console"),
            ("boot", "strict=on"),
            ("device", "virtio-rng-pci"),
            *self.drives_and_cards(from_disk),
            ("chardev", f"socket,id=in-band,host=127.0.0.1,port={9000 + n},{reconnect_option()}"),
            ("device", "ipmi-bmc-extern,id=bmc,chardev=in-band"),
            ("device", "isa-ipmi-kcs,bmc=bmc"),
        ]
        if firmware != "bios":
            code, variables = ("CODE_4M.secboot", "VARS_4M.ms") if firmware == "secure" else ("CODE_4M", "VARS_4M")
            if not (self.folder / variables).exists():
                shutil.copyfile(f"/usr/share/OVMF/OVMF_{variables}.fd", self.folder / variables)
            options += [
                ("drive", f"if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_{code}.fd"),
                ("drive", f"if=pflash,format=raw,file={variables}"),
                ("fw_cfg", "opt/org.tianocore/IPv6PXESupport,string=n"),
            ]
        if firmware == "secure":
            options.append(("global", "cfi.pflash01.secure=on"))
        words = [word for name, value in options for word in (f"-{name}", value)]
        return ["qemu-system-x86_64", "-nodefaults", "-no-reboot", *words]


class SystemsDriver:
    """Shows sushy-tools the machine whose BMC has received the current request."""

    driver = "rack"

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop, self.current = loop, threading.local()
        self.errors = importlib.import_module("sushy_tools.error")

    def machine(self, identity: str) -> Machine:
        machine: Machine = self.current.machine
        if identity != machine.uuid:
            raise self.errors.NotFound(f"there is no system {identity}")
        return machine

    @property
    def systems(self) -> list[str]:
        return [self.current.machine.uuid]

    def uuid(self, identity: str) -> str:
        return self.machine(identity).uuid

    def name(self, identity: str) -> str:
        return f"m{self.machine(identity).number}"

    def get_power_state(self, identity: str) -> str:
        return "On" if self.machine(identity).is_on else "Off"

    def set_power_state(self, identity: str, action: str) -> None:
        if action not in ("On", "ForceOn", "ForceOff", "GracefulShutdown", "ForceRestart", "GracefulRestart"):
            raise self.errors.BadRequest(f"there is no reset type {action}")
        asyncio.run_coroutine_threadsafe(self.machine(identity).power(action), self.loop).result()

    def get_boot_device(self, identity: str) -> str:
        return self.machine(identity).device

    def set_boot_device(self, identity: str, device: str) -> None:
        if device not in DEVICES:
            raise self.errors.BadRequest(f"there is no boot device {device}")
        enabled = json.loads(self.current.body)["Boot"].get("BootSourceOverrideEnabled")
        self.machine(identity).set_device("None" if enabled == "Disabled" else device, enabled != "Continuous")

    def get_boot_mode(self, identity: str) -> str:
        return "Legacy" if self.machine(identity).kind.firmware == "bios" else "UEFI"

    def get_nics(self, identity: str) -> list[dict[str, str]]:
        return [{"id": "1", "mac": self.machine(identity).mac}]

    def __getattr__(self, name: str) -> Callable[..., NoReturn]:
        def unsupported(*_: object) -> NoReturn:
            raise self.errors.NotSupportedError(name)

        return unsupported


def serve_redfish(rack: Path, machines: list[Machine]) -> None:
    """Puts a server with TLS, the password and the faults in front of sushy-tools."""
    certificate, key = rack / "bmc.pem", rack / "bmc.key"
    if not certificate.exists():
        request = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "3650", "-subj", "/CN=bmc"]
        subprocess.run(["openssl", *request, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    app, driver = importlib.import_module("sushy_tools.emulator.main").app, SystemsDriver(asyncio.get_running_loop())
    app.config["SUSHY_EMULATOR_STATE_DIR"] = str(RUN)
    type(app).systems = driver
    login, turn = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode(), threading.Lock()
    by_address = {machine.bmc_address: machine for machine in machines}

    class Handler(http.server.BaseHTTPRequestHandler):
        def respond(self) -> None:
            machine = by_address[self.connection.getsockname()[0]]
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            etag, given = f'"{machine.device}-{machine.is_on}"', self.headers.get("If-Match")
            if self.headers.get("Authorization") != login and self.path.rstrip("/") != "/redfish/v1":
                machine.log("refused a password")
                status, answer = 401, {"error": {"message": "wrong user or password"}}
            elif "etag" in machine.kind.flags and self.command == "PATCH" and given != etag:
                status, answer = 412 if given else 428, {"error": {"message": "If-Match must have the current ETag"}}
            else:
                driver.current.machine, driver.current.body = machine, body
                with turn:
                    reply = app.test_client().open(
                        self.path, method=self.command, data=body, mimetype="application/json"
                    )
                status, answer = reply.status_code, reply.get_json(force=True, silent=True) or {}
            if "Boot" in answer:
                enabled = "Disabled" if machine.device == "None" else "Once" if machine.is_once else "Continuous"
                answer["Boot"]["BootSourceOverrideEnabled"] = enabled
            text = b"" if status == 204 else json.dumps(answer).encode()
            self.send_response(status)
            for name, value in (("Content-Type", "application/json"), ("Content-Length", len(text)), ("ETag", etag)):
                self.send_header(name, str(value))
            self.end_headers()
            self.wfile.write(text)

        do_GET = do_POST = do_PATCH = respond

        def log_message(self, *_: Any) -> None:
            pass

    class Server(http.server.ThreadingHTTPServer):
        def server_bind(self) -> None:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
            self.socket.bind(self.server_address)

        def handle_error(self, *_: Any) -> None:
            """Clients that reject the certificate are no errors of the rack."""

    for address in by_address:
        threading.Thread(target=Server((address, 443), Handler).serve_forever, daemon=True).start()


class Rack(asyncio.DatagramProtocol):
    """The switch and the machines. It runs in the switch's network namespace."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self.arguments, self.folder = arguments, arguments.folder
        kinds = enumerate(arguments.machine, 1)
        self.machines = [Machine(number, kind, self.folder, arguments.kvm) for number, kind in kinds]
        self.has_power = True
        self.tasks: set[asyncio.Task[None]] = set()

    async def run(self, command: list[str]) -> int:
        self.connect()
        (RUN / "bmc").write_text(BMC_DEVICE)
        (RUN / "chassis").write_text(CHASSIS.format(python=os.path.realpath(sys.executable), socket=RUN / "control"))
        (RUN / "chassis").chmod(0o700)
        control = await asyncio.start_unix_server(self.control, RUN / "control")
        # The path of a socket may have only about 100 bytes.
        (self.folder / "control").unlink(missing_ok=True)
        (self.folder / "control").symlink_to(RUN / "control")
        await asyncio.get_running_loop().create_datagram_endpoint(lambda: self, ("0.0.0.0", 9))
        if self.arguments.site_dhcp:
            await self.start_site()
        for machine in self.machines:
            await machine.install()
        if self.machines and not self.arguments.no_redfish and importlib.util.find_spec("sushy_tools"):
            serve_redfish(self.folder, self.machines)
        environment = {**os.environ, "RACK": str(self.folder), "no_proxy": "*"}
        process = await asyncio.create_subprocess_exec("ip", "netns", "exec", "owner", *command, env=environment)
        status = await process.wait()
        control.close()
        for machine in self.machines:
            if machine.is_on:
                await machine.power("ForceOff")
            if machine.bmc:
                await end(machine.bmc)
        return status if status >= 0 else 128 - status

    def connect(self) -> None:
        for name in ("all", "default"):
            Path(f"/proc/sys/net/ipv4/conf/{name}/rp_filter").write_text("0")
            Path(f"/proc/sys/net/ipv4/conf/{name}/promote_secondaries").write_text("1")
        ip("link set lo up")
        ip("link add switch up address 52:54:00:93:ff:fe type bridge")
        self.plug("owner", "boot0", "10.93.0.1/16")
        ip("link add bmcs up type veth peer name bmc0 netns owner")
        ip("-n owner address add 10.94.0.1/24 broadcast + dev bmc0")
        ip("-n owner link set bmc0 up")
        if any(machine.kind.numbers["cards"] for machine in self.machines):
            ip("link add outside up type bridge")
            self.plug("server", "eth0", "10.95.0.1/24", "outside")
        if self.arguments.router:
            ip("address add 10.93.0.254/16 dev switch")

    def plug(self, namespace: str, interface: str, address: str, switch: str = "switch") -> None:
        ip(f"netns add {namespace}")
        ip(f"link add {namespace} up master {switch} type veth peer name {interface} netns {namespace}")
        ip(f"-n {namespace} address add {address} broadcast + dev {interface}")
        for name in ("lo", interface):
            ip(f"-n {namespace} link set {name} up")

    async def start_site(self) -> None:
        self.plug("site", "eth0", "10.93.0.2/16")
        settings = [
            "port=0",
            "no-ping",
            "dhcp-authoritative",
            "dhcp-range=10.93.8.1,10.93.11.254,1h",
            f"dhcp-leasefile={self.folder}/site.leases",
            *([f"dhcp-boot=,,{self.arguments.next_server}"] if self.arguments.next_server else []),
            *self.arguments.site_setting,
        ]
        (self.folder / "site.conf").write_text("\n".join(settings) + "\n")
        log = self.folder / "site.log"
        self.site = await start(log, "ip", "netns", "exec", "site", "dnsmasq", "-d", "-C", self.folder / "site.conf")
        await until_bound(self.site, 67, log)

    def datagram_received(self, data: bytes, addr: tuple[str | Any, int]) -> None:
        for machine in self.machines:
            if self.has_power and b"\xff" * 6 + bytes.fromhex(machine.mac.replace(":", "")) * 16 in data:
                self.in_background(machine.power("On"))

    def in_background(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def control(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            writer.write(await self.obey((await reader.readline()).decode().split()))
            await writer.drain()

    async def obey(self, words: list[str]) -> bytes:
        machines = {str(machine.number): machine for machine in self.machines}
        buttons = {"on": "On", "off": "ForceOff", "reset": "ForceRestart"}
        supply: dict[str, Callable[[], Awaitable[None]]] = {"cut-power": self.cut, "restore-power": self.restore}
        match words:
            case [order] if order in supply:
                await supply[order]()
            case [button, number] if button in buttons and number in machines:
                if self.has_power:
                    await machines[number].power(buttons[button])
            case ["new-card", number] if number in machines:
                machines[number].mac = f"52:54:00:93:00:1{number}"
            case ["power", number] if number in machines:
                return b"on\n" if machines[number].is_on else b"off\n"
            case ["console", number] if number in machines:
                return (machines[number].folder / "console").read_bytes()
            case ["chassis", number, *command]:
                return await self.chassis(machines[number], command)
            case _:
                return b"error: there is no such order or machine; --help lists them\n"
        return b""

    async def chassis(self, machine: Machine, command: list[str]) -> bytes:
        actions = {"reset": "ForceRestart", "shutdown": "GracefulShutdown"}
        match command:
            case ["get", "power"]:
                return f"power:{int(machine.is_on)}\n".encode()
            case ["get", "boot"]:
                return f"boot:{DEVICES[machine.device]}\n".encode()
            case ["set", "boot", name]:
                machine.set_device(next((key for key, value in DEVICES.items() if value == name), "None"), True)
            case ["set", "power", value]:
                await machine.power("On" if value == "1" else "ForceOff")
            case ["set", name, _] if name in actions:
                await machine.power(actions[name])
        return b""

    async def cut(self) -> None:
        if not self.has_power:
            return
        self.has_power = False
        for machine in self.machines:
            ip(f"address delete {machine.bmc_address}/24 dev bmcs")
            machine.was_on, machine.device = machine.is_on, "None"
            await machine.power("ForceOff")
            if machine.bmc:
                await end(machine.bmc)

    async def restore(self) -> None:
        if self.has_power:
            return
        self.has_power = True
        for machine in self.machines:
            ip(f"address add {machine.bmc_address}/24 dev bmcs")
            await machine.start_bmc()
            if machine.was_on and "stays-off" not in machine.kind.flags:
                await machine.power("On")


def send_order(folder: Path, words: list[str]) -> int:
    with socket.socket(socket.AF_UNIX) as link:
        try:
            link.connect(os.path.realpath(folder / "control"))
        except OSError:
            sys.exit(f"error: --do works only inside a rack that runs in {folder}")
        link.sendall(" ".join(words).encode() + b"\n")
        answer = link.makefile("rb").read()
    if answer.startswith(b"error: "):
        sys.exit(answer.decode().strip())
    sys.stdout.buffer.write(answer)
    return 0


def check_packages(arguments: argparse.Namespace) -> None:
    kinds: list[Model] = arguments.machine
    firmwares = {kind.firmware for kind in kinds} - {"bmc-only"}
    needs = [
        ("ip", "iproute2", True),
        ("ipmi_sim", "openipmi", kinds),
        ("qemu-system-x86_64", "qemu-system-x86", firmwares),
        ("mke2fs", "e2fsprogs", firmwares),
        ("/usr/lib/ipxe/qemu/pxe-e1000.rom", "ipxe-qemu", "bios" in firmwares),
        ("/usr/share/OVMF/OVMF_CODE_4M.fd", "ovmf", firmwares - {"bios"}),
        ("swtpm", "swtpm", any("tpm" in kind.flags for kind in kinds)),
        ("dnsmasq", "dnsmasq-base", arguments.site_dhcp),
    ]
    absent = [(name, package) for name, package, is_needed in needs if is_needed and not shutil.which(name)]
    if missing := [package for name, package in absent if not (name.startswith("/") and os.path.exists(name))]:
        sys.exit(f"error: packages are missing\nhint: sudo apt-get install {' '.join(missing)}")


def be_init(arguments: argparse.Namespace, command: list[str]) -> int:
    """The first process of the namespace only collects ended processes. When it exits, the kernel ends all others."""
    signal.signal(signal.SIGINT, lambda *_: None)
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if arguments.tools:
        run("mount", "-t", "overlay", "-o", f"lowerdir={arguments.tools}/usr:/usr", "overlay", "/usr")
        os.environ["PATH"] += f":{arguments.tools}/bin"
        os.environ["LD_LIBRARY_PATH"] = f"{arguments.tools}/lib/x86_64-linux-gnu"
    check_packages(arguments)
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    RUN.mkdir()
    rack = os.fork()
    if rack == 0:
        os._exit(asyncio.run(Rack(arguments).run(command)))
    while (ended := os.wait())[0] != rack:
        pass
    return os.waitstatus_to_exitcode(ended[1])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", metavar="DIR", type=lambda text: Path(text).resolve())
    parser.add_argument("--machine", type=model, action="append", default=[], metavar="KIND[,OPTION...]")
    parser.add_argument("--kvm", action="store_true", help="use KVM instead of emulation")
    parser.add_argument("--no-redfish", action="store_true", help="leave out Redfish, which takes a second to start")
    parser.add_argument("--router", action="store_true", help="let machines reach the BMCs by the gateway 10.93.0.254")
    parser.add_argument("--site-dhcp", action="store_true", help="add a DHCP server at 10.93.0.2, without boot files")
    parser.add_argument("--next-server", metavar="ADDRESS", help="the next server that it names")
    parser.add_argument("--site-setting", action="append", default=[], metavar="LINE", help="a line for its dnsmasq")
    parser.add_argument(
        "--tools",
        type=lambda text: Path(text).resolve(),
        metavar="FOLDER",
        help="also use the packages unpacked there, and sushy-tools from the virtual environment FOLDER/sushy",
    )
    parser.add_argument("--do", nargs="+", metavar="WORD", help="give an order to the running rack")
    words = sys.argv[1:]
    split = words.index("--") if "--" in words else len(words)
    arguments, command = parser.parse_args(words[:split]), words[split + 1 :]
    if arguments.do:
        return send_order(arguments.folder, arguments.do)
    if not command or len(arguments.machine) > 9:
        parser.error("give up to nine machines, and a command after --")
    if os.getpid() == 1 and os.environ.pop("RACK_IS_INSIDE", ""):
        return be_init(arguments, command)
    if os.geteuid() != 0:
        sys.exit("error: the rack needs root, for its namespaces")
    arguments.folder.mkdir(parents=True, exist_ok=True)
    with_sushy = arguments.tools and arguments.tools / "sushy/bin/python"
    python = str(with_sushy) if with_sushy and with_sushy.exists() else sys.executable
    namespaces = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    os.execvpe("unshare", ["unshare", *namespaces, python, __file__, *words], {**os.environ, "RACK_IS_INSIDE": "yes"})


if __name__ == "__main__":
    sys.exit(main())
