# `cargo xtask docs` builds the manual with this. The navigation comes from docs/README.md.
site_name: Muster
docs_dir: ../docs
site_dir: ../target/site
hooks: [mkdocs_hooks.py]
exclude_docs: soaks/
not_in_nav: reference/codes/
validation: { omitted_files: warn, absolute_links: warn, unrecognized_links: warn, anchors: warn }

theme:
  name: material
  font: false
  features: [content.code.copy, navigation.footer, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }
plugins:
  - search: { pipeline: [trimmer, stopWordFilter, stemmer] }
markdown_extensions:
  - pymdownx.superfences
  - toc: { permalink: true }
