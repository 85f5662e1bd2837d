site_name: cutheal
site_description: Jepsen-style fault injection for pytest, against real processes
strict: true
exclude_docs: |
  /_hooks/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: |
  /source/

theme:
  name: material
  font: false  # the site loads nothing from other servers
  features: [content.code.copy, navigation.footer, navigation.sections, navigation.tabs, search.highlight, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
extra_css: [style.css]

markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3

hooks:
  - docs/_hooks/api_reference.py
  - docs/_hooks/repository_links.py

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            docstring_style: google
            docstring_section_style: list
            # Signatures carry the types, and a docstring need not repeat every parameter.
            docstring_options: {warnings: false}
            extensions: [docs/_hooks/docstring_examples.py]
            filters: ["!^_"]
            heading_level: 3
            inherited_members: true
            line_length: 100
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Get started:
      - Overview: index.md
      - install.md
      - Test your replicated store:
          - first-test.md
          - guides/replication.md
          - Check a maintenance: guides/maintenance.md
          - guides/clusters.md
          - guides/programs.md
          - guides/reports.md
      - Drill an application:
          - guides/failover.md
          - guides/workers.md
          - guides/link.md
          - guides/sweep.md
      - Search a system for bugs:
          - tutorial.md
          - guides/consistency.md
          - guides/explore.md
  - More guides:
      - Recipes: guides/recipes.md
      - Setup:
          - guides/versions.md
          - guides/compose.md
          - guides/namespaces.md
          - guides/speed.md
          - guides/ci.md
          - guides/async.md
          - guides/other-languages.md
      - Faults:
          - guides/leaders.md
          - guides/triggers.md
          - guides/disks.md
          - guides/crash-points.md
          - guides/clocks.md
          - guides/rolling-upgrades.md
      - Investigation:
          - guides/interactive.md
          - guides/load.md
          - guides/debugging.md
          - guides/deterministic.md
  - Concepts:
      - concepts/network-modes.md
      - concepts/time.md
      - concepts/verification.md
      - concepts/verdicts.md
      - concepts/glossary.md
  - Reference:
      - pytest: reference/pytest.md
      - reference/cases.md
      - reference/api.md
      - reference/replication.md
      - reference/cuts.md
      - reference/systems.md
      - reference/drills.md
      - reference/queues.md
      - reference/sweep.md
      - reference/link.md
      - reference/targeting.md
      - reference/programs.md
      - reference/compose-keys.md
      - reference/checkers.md
      - reference/cli.md
      - reference/control-api.md
      - reference/file-formats.md
      - reference/search.md
      - reference/disk-model.md
      - reference/proxies.md
      - reference/limits.md
  - nodecore:
      - Overview: nodecore/index.md
      - nodecore/testing.md
      - nodecore/suites.md
      - nodecore/raft.md
      - nodecore/protocol.md
  - Evaluate:
      - Comparison: comparison.md
      - bugs.md
      - reference/reproductions.md
      - benchmarks.md
  - Help:
      - troubleshooting.md
      - stability.md
