# The documentation site. Build it with `packaging/site/mkdocs build`.
site_name: Raft you can embed
site_description: A distributed key-value store, replicated with Raft
site_dir: target/site
strict: true
hooks: [packaging/site/hooks.py]
not_in_nav: /repository/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # Avoids requests to a third party.
  features: [content.code.copy, navigation.footer, navigation.sections, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

plugins:
  - search:
      separator: '[\s\-,:;!?=\[\]()"`/]+|\.(?!\d)'
      pipeline: [trimmer, stopWordFilter, stemmer]
      fields: { title: { boost: 3 } }

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: { permalink: true, toc_depth: 3 }

nav:
  - Overview: index.md
  - Getting started:
      - install.md
      - cluster.md
      - client.md
      - python.md
      - rust.md
      - c.md
      - playground.md
      - faq.md
  - Guides:
      - transactions.md
      - watch.md
      - locks.md
      - queues.md
      - state-machines.md
      - database.md
      - embedding.md
      - workers.md
      - etcd.md
      - kubernetes.md
      - pysyncobj.md
  - Operations:
      - packages.md
      - settings.md
      - security.md
      - members.md
      - operations.md
      - monitoring.md
      - troubleshooting.md
      - recording.md
  - Reference:
      - reference/cli.md
      - reference/settings.md
      - reference/python.md
      - C API reference: repository/include/raft.h.md
      - http.md
      - errors.md
      - limits.md
      - glossary.md
      - repository/testing/bench/README.md
      - repository/CHANGELOG.md
  - Internals:
      - repository/ARCHITECTURE.md
      - Design: internals/design.md
      - internals/formats.md
      - Testing: internals/testing.md
      - repository/CONTRIBUTING.md
