"""Creates the certificates by which hub, proxy and notebooks know each other, before each start of the hub.

JupyterHub would create them once, for five years, and for the address that its node has then.
"""

from certipy import Certipy
from settings import CERTIFICATES, SETTINGS

YEARS = 50

certipy = Certipy(store_dir=str(CERTIFICATES))
for authority in ["hub-ca", "notebooks-ca", "proxy-api-ca", "proxy-client-ca", "services-ca"]:
    # Running notebooks trust the present ones.
    if authority not in certipy.store.store:
        certipy.create_ca(authority, years=YEARS)

for name, authority in [("hub-internal", "hub-ca"), ("proxy-client", "proxy-client-ca")]:
    certipy.create_signed_pair(name, authority, years=YEARS, alt_names=[f"IP:{SETTINGS.address}"], overwrite=True)
