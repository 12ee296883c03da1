"""Runs OpenStack's own Keystone, Placement, Glance, Neutron, Cinder and Nova on the loopback interface, with SQLite.

Usage: services.py FOLDER PRIVATE_CIDR PUBLIC_CIDR

Prints JSON lines: {"event": "ready", "auth_url": ...} once, then "boot", "halt" and "remove" for each server, so that the
caller can act as the hypervisor. The user `member` (password `member-password`) of the project `research` has no
administrative rights. Ends when standard input is closed. Logs are in FOLDER, which can be used again.
"""

import configparser
import importlib
import importlib.metadata
import json
import multiprocessing
import multiprocessing.connection
import os
import socket
import socketserver
import sqlite3
import sys
import traceback
import types
import wsgiref.simple_server
from pathlib import Path

FOLDER = Path(sys.argv[1]).resolve()
PRIVATE_CIDR, PUBLIC_CIDR = sys.argv[2:4]
PACKAGED = Path(sys.prefix, "etc")
EVENTS = os.dup(1)
ADMIN = dict(username="admin", password="admin-password", project_name="admin", user_domain_id="default", project_domain_id="default")


def report(event, **fields):
    os.write(EVENTS, json.dumps(dict(fields, event=event)).encode() + b"\n")


class Service:
    """One service. Its socket listens from the start, so clients simply wait until it is loaded."""

    path = ""
    setup_commands = ()

    def __init__(self):
        self.name = type(self).__name__.lower()
        self.home = FOLDER / self.name
        self.home.mkdir(parents=True, exist_ok=True)
        self.config = self.home / ("glance-api.conf" if self.name == "glance" else self.name + ".conf")
        port = self.home / "port"
        self.socket = socket.create_server(("127.0.0.1", int(port.read_text()) if port.exists() else 0), backlog=256)
        port.write_text(str(self.socket.getsockname()[1]))
        self.url = f"http://127.0.0.1:{port.read_text()}{self.path}"

    def database(self, name="main"):
        file = self.home / f"{name}.sqlite"
        if not file.exists():
            connection = sqlite3.connect(file)
            connection.execute("PRAGMA journal_mode = WAL")
            connection.close()
        return {"connection": f"sqlite:///{file}?timeout=60", "sqlite_synchronous": False}

    def configure(self, account):
        config = configparser.RawConfigParser(default_section=None)
        config.read_dict({
            "DEFAULT": {"host": "test", "my_ip": "127.0.0.1", "state_path": self.home, "transport_url": "fake://", "use_stderr": True},
            "database": self.database(),
            "keystone_authtoken": dict(account, interface="public"),
            "oslo_concurrency": {"lock_path": self.home},
        })
        config.read_dict(self.options(account))
        with self.config.open("w") as file:
            config.write(file)

    def fork(self, function, *arguments):
        def main():
            log = os.open(self.home / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
            os.dup2(log, 1)
            os.dup2(log, 2)
            os.environ[f"OS_{self.name.upper()}_CONFIG_DIR"] = str(self.home)
            sys.argv = [self.name, "--config-file", str(self.config)]
            try:
                function(*arguments)
            except Exception:
                traceback.print_exc()
                os._exit(1)

        process = multiprocessing.get_context("fork").Process(target=main, name=self.name, daemon=True)
        process.start()
        return process

    def manage(self, command):
        sys.argv += command.split()
        (script,) = importlib.metadata.entry_points(group="console_scripts", name=f"{self.name}-manage")
        sys.exit(script.load()())

    def set_up(self):
        marker = self.home / "set-up"
        for command in () if marker.exists() else self.setup_commands:
            process = self.fork(self.manage, command)
            process.join()
            if process.exitcode:
                sys.exit(f"`{command}` failed: see {self.home}/log")
        marker.touch()

    def application(self):
        return importlib.import_module(f"{self.name}.wsgi.api").application

    def serve(self):
        from sqlalchemy.dialects.sqlite.pysqlite import SQLiteDialect_pysqlite as Dialect

        # A deferred transaction fails when it starts to write next to another one; an immediate one waits.
        def execute(_dialect, cursor, sql, values, context=None):
            cursor.execute(sql + " IMMEDIATE" * (sql == "BEGIN"), values)

        Dialect.do_execute = execute
        threaded = type("Server", (socketserver.ThreadingMixIn, wsgiref.simple_server.WSGIServer), {})
        server = threaded(None, wsgiref.simple_server.WSGIRequestHandler, bind_and_activate=False)
        server.socket = self.socket
        server.server_name, server.server_port = self.socket.getsockname()
        server.setup_environ()
        server.set_app(self.application())
        server.serve_forever()


class Keystone(Service):
    path = "/v3"

    @property
    def setup_commands(self):
        return [
            "db_sync",
            f"fernet_setup --keystone-user {os.geteuid()} --keystone-group {os.getegid()}",
            f"bootstrap --bootstrap-password {ADMIN['password']} --bootstrap-region-id One --bootstrap-public-url {self.url}",
        ]

    def options(self, _account):
        keys = {"key_repository": self.home / "keys"}
        return {"fernet_tokens": keys, "fernet_receipts": keys, "identity": {"password_hash_rounds": 4}}


class Placement(Service):
    type = "placement"

    def options(self, _account):
        return {"placement_database": dict(self.database(), sync_on_startup=True)}


class Glance(Service):
    type = "image"
    setup_commands = ["db_sync"]

    def options(self, _account):
        return {
            "DEFAULT": {"enabled_backends": "disk:file"},
            "disk": {"filesystem_store_datadir": self.home / "store"},
            "glance_store": {"default_backend": "disk"},
            "paste_deploy": {"config_file": PACKAGED / "glance/glance-api-paste.ini", "flavor": "keystone"},
        }


class Neutron(Service):
    type = "network"
    setup_commands = ["create tables"]

    def options(self, _account):
        silent = {f"notify_nova_on_port_{kind}_changes": False for kind in ("data", "status")}
        return {
            "DEFAULT": dict(silent, api_paste_config=PACKAGED / "neutron/api-paste.ini", core_plugin="ml2", service_plugins="router"),
            "ml2": {"extension_drivers": "port_security", "mechanism_drivers": "logger", "type_drivers": "local"},
        }

    def manage(self, _command):
        # Neutron's migrations need MySQL.
        import sqlalchemy

        models = importlib.import_module("neutron.db.migration.models.head").get_metadata()
        models.create_all(sqlalchemy.create_engine(self.database()["connection"]))

    def application(self):
        # Without network agents, no driver would bind a port.
        (driver,) = importlib.metadata.entry_points(group="neutron.ml2.mechanism_drivers", name="logger")
        driver.load().bind_port = lambda _, port: port.set_binding(port.segments_to_bind[0]["id"], "ovs", {}, "ACTIVE")
        application = super().application()
        # Listing ports fails if it is the first query, since the relations between the models are then missing.
        importlib.import_module("sqlalchemy.orm").configure_mappers()
        return application


class Cinder(Service):
    type = "block-storage"
    path = "/v3"
    setup_commands = ["db sync"]

    def options(self, account):
        return {
            "DEFAULT": {
                "api_paste_config": PACKAGED / "cinder/api-paste.ini",
                "enabled_backends": "null",
                "resource_query_filters_file": PACKAGED / "cinder/resource_filters.json",
                "scheduler_driver_init_wait_time": 1,
            },
            "keystone_authtoken": {"service_token_roles_required": True},
            "nova": account,
            "null": {"volume_driver": "cinder.tests.fake_driver.FakeLoggingVolumeDriver", "target_helper": "fake"},
        }

    def application(self):
        os.environ["OS_CINDER_DISABLE_EVENTLET_PATCHING"] = "true"
        importlib.import_module("cinder.monkey_patch").patch()
        application = super().application()
        from cinder import service
        from cinder.tests.fake_driver import FakeLoggingVolumeDriver

        # Volumes have no content, so there is no image to copy.
        FakeLoggingVolumeDriver.clone_image = lambda *_: (None, True)
        service.Service.create(binary="cinder-scheduler").start()
        service.Service.create(binary="cinder-volume", host="test@null", service_name="null").start()
        return application


class Nova(Service):
    type = "compute"
    path = "/v2.1"

    @property
    def setup_commands(self):
        cell0 = self.database("cell0")["connection"]
        return ["api_db sync", f"cell_v2 map_cell0 --database_connection {cell0}", "cell_v2 create_cell", "db sync"]

    def options(self, account):
        return {
            "DEFAULT": {"compute_driver": "reporting.Driver"},
            "api_database": self.database("api"),
            "cinder": dict(account, catalog_info="block-storage::publicURL"),
            "neutron": account,
            "placement": account,
            "service_user": dict(account, send_service_user_token=True),
        }

    def application(self):
        (self.home / "api-paste.ini").write_bytes((PACKAGED / "nova/api-paste.ini").read_bytes())
        application = importlib.import_module("nova.wsgi.osapi_compute").application
        import nova.context
        import nova.objects.host_mapping
        import nova.service

        module = sys.modules["nova.virt.reporting"] = types.ModuleType("reporting")
        module.Driver = reporting_driver()
        # The in-memory message transport requires all parts in one process.
        for part in ("conductor", "scheduler", "compute"):
            nova.service.Service.create(binary=f"nova-{part}", topic=part).start()
        nova.objects.host_mapping.discover_hosts(nova.context.get_admin_context())
        return application


def reporting_driver():
    from nova.virt.fake import FakeDriverWithoutFakeNodes

    def boot(server, interfaces):
        address = interfaces.fixed_ips()[0]
        public = next(iter(address.floating_ip_addresses()), None)
        report("boot", id=server.uuid, private=address["address"], public=public, user_data=server.user_data)

    class Driver(FakeDriverWithoutFakeNodes):
        def spawn(self, context, instance, *rest, **named):
            super().spawn(context, instance, *rest, **named)
            boot(instance, named["network_info"])

        def power_on(self, context, instance, network_info, *rest, **named):
            super().power_on(context, instance, network_info, *rest, **named)
            boot(instance, network_info)

        def power_off(self, instance, *rest, **named):
            report("halt", id=instance.uuid)
            super().power_off(instance, *rest, **named)

        def reboot(self, context, instance, network_info, *rest, **named):
            self.power_off(instance)
            self.power_on(context, instance, network_info)

        def destroy(self, context, instance, *rest, **named):
            report("remove", id=instance.uuid)
            super().destroy(context, instance, *rest, **named)

    return Driver


def connect(auth_url):
    import openstack

    return openstack.connect(auth_url=auth_url, load_yaml_config=False, load_envvars=False, **ADMIN)


def register(auth_url, services):
    cloud = connect(auth_url)
    for service in services:
        entry = cloud.identity.create_service(name=service.name, type=service.type)
        cloud.identity.create_endpoint(service_id=entry.id, url=service.url, interface="public", region_id="One")
    cloud.identity.create_project(name="research", domain_id="default")
    cloud.identity.create_user(name="member", password="member-password", domain_id="default")
    cloud.grant_role("member", user="member", project="research")
    # Nova binds ports and detaches volumes with this role.
    cloud.grant_role("service", user="admin", project="admin")


def populate(auth_url):
    cloud = connect(auth_url)
    project = cloud.identity.find_project("research").id
    cloud.compute.create_flavor(name="m1.small", vcpus=1, ram=2048, disk=20)
    cloud.compute.create_flavor(name="m1.medium", vcpus=2, ram=4096, disk=40)
    cloud.image.create_image("debian-12", data=bytes(1024), disk_format="raw", container_format="bare", visibility="public")
    public = cloud.network.create_network(name="public", is_router_external=True)
    private = cloud.network.create_network(name="private", project_id=project)
    cloud.network.create_subnet(network_id=public.id, cidr=PUBLIC_CIDR, ip_version=4, is_dhcp_enabled=False)
    subnet = cloud.network.create_subnet(network_id=private.id, cidr=PRIVATE_CIDR, ip_version=4, is_dhcp_enabled=False, project_id=project)
    router = cloud.network.create_router(external_gateway_info={"network_id": public.id}, project_id=project)
    cloud.network.add_interface_to_router(router, subnet.id)


def main():
    keystone, others = Keystone(), [Placement(), Glance(), Neutron(), Cinder(), Nova()]
    for service in [keystone, *others]:
        service.configure(dict(ADMIN, auth_type="password", auth_url=keystone.url))
        service.set_up()
    servers = [keystone.fork(keystone.serve)]

    def wait(*awaited):
        ended = multiprocessing.connection.wait([sys.stdin, *awaited, *(server.sentinel for server in servers)])
        for server in servers:
            if server.sentinel in ended:
                sys.exit(f"{server.name} has ended: see {FOLDER / server.name}/log")
        if sys.stdin in ended:
            sys.exit()

    def once(step, *arguments):
        marker = FOLDER / f"{step.__name__}.done"
        if not marker.exists():
            process = keystone.fork(step, keystone.url, *arguments)
            wait(process.sentinel)
            process.join()
            if process.exitcode:
                sys.exit(f"`{step.__name__}` failed: see {keystone.home}/log")
            marker.touch()

    once(register, others)
    servers += [service.fork(service.serve) for service in others]
    once(populate)
    report("ready", auth_url=keystone.url)
    wait()


try:
    main()
finally:
    for child in multiprocessing.active_children():
        child.kill()
