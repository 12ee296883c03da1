"""Writes the host's settings of dnf-automatic, followed by the recipe's, to the file that the argument names."""

import sys
from configparser import RawConfigParser

settings = RawConfigParser(strict=False)
excluded = []
for path in ["/etc/dnf/automatic.conf", "/etc/muster/baseline/automatic.conf"]:
    settings.read(path, encoding="latin-1")
    for key in ["exclude", "excludepkgs"]:
        if settings.has_option("base", key):
            excluded += settings["base"].pop(key).replace(",", " ").split()

# An empty value would clear the list of dnf.conf.
if excluded:
    settings["base"]["excludepkgs"] = " ".join(excluded)
with open(sys.argv[1], "w", encoding="latin-1") as file:
    settings.write(file)
