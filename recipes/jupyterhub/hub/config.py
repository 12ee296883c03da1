"""Configures JupyterHub from the variables of the recipe."""

from typing import Any

import choices
from routes import HAProxy
from settings import CERTIFICATES, SETTINGS, STATE, in_brackets
from signin import LinkAuthenticator
from spawner import LAUNCH_TIMEOUT_S, SlurmSpawner

c: Any = get_config()  # type: ignore[name-defined]  # noqa: F821

c.JupyterHub.db_url = f"sqlite:///{STATE}/jupyterhub.sqlite"
c.JupyterHub.upgrade_db = True
c.JupyterHub.template_paths = ["/usr/local/lib/jupyterhub/templates"]
c.JupyterHub.proxy_class = HAProxy
c.JupyterHub.hub_bind_url = f"https://{in_brackets(SETTINGS.address)}:{SETTINGS.api_port}"
c.JupyterHub.internal_ssl = True
c.JupyterHub.internal_certs_location = str(CERTIFICATES)
c.JupyterHub.cleanup_servers = False

c.JupyterHub.authenticator_class = LinkAuthenticator
c.JupyterHub.cookie_max_age_days = SETTINGS.session_hours / 24
c.Authenticator.allow_all = True
c.Authenticator.auth_refresh_age = 1
c.Authenticator.auth_refresh_strict = True
# Users cannot create API tokens, which would outlast their session.
c.JupyterHub.load_roles = [
    {"name": "user", "scopes": ["read:users!user", "users:activity!user", "servers!user", "access:servers!user"]}
]

c.JupyterHub.spawner_class = SlurmSpawner
c.Spawner.options_form = choices.form()
c.Spawner.options_from_form = choices.from_form
# The spawner reads the answers itself.
c.Spawner.apply_user_options = lambda spawner, options: None
c.Spawner.env_keep = ["LANG"]
c.Spawner.ssl_alt_names_include_local = False
c.Spawner.poll_interval = 10
# The spawner's own limits come first, since it can name the cause.
c.Spawner.start_timeout = SETTINGS.wait_minutes * 60 + 2 * LAUNCH_TIMEOUT_S
# After its own start, the hub cancels a notebook that is silent for this long.
c.Spawner.http_timeout = LAUNCH_TIMEOUT_S
