# The manual as a web site: `make docs`. The pages must stay readable on GitHub, so they use only its Markdown.
site_name: Stormcellar
strict: true
use_directory_urls: false
hooks: [docs/hooks.py]
exclude_docs: |
  *.py
  __pycache__/
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false  # no requests to other sites
  features: [navigation.tabs, navigation.footer, content.code.copy, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: blue grey}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: blue grey}
extra_css: [manual.css]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true, toc_depth: 3}

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [src]
          options:
            heading_level: 3
            docstring_style: null
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_bases: false
            show_if_no_docstring: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Home:
      - Contents: README.md
      - Overview: overview.md
      - alternatives.md
  - Tutorial:
      - tutorial/1-first-failure.md
      - tutorial/2-read-the-report.md
      - tutorial/3-faults.md
      - tutorial/4-search-and-shrink.md
      - tutorial/5-ci.md
  - Concepts:
      - concepts/histories.md
      - concepts/consistency.md
      - concepts/faults.md
      - concepts/verdicts.md
      - concepts/simulator.md
      - concepts/glossary.md
  - How-to:
      - how-to/journeys.md
      - how-to/django.md
      - how-to/flask.md
      - how-to/fastapi.md
      - how-to/scenarios.md
      - how-to/fakes.md
      - how-to/pytest.md
      - how-to/databases.md
      - how-to/containers.md
      - how-to/systems.md
      - how-to/hosts.md
      - vagrant.md
      - how-to/maelstrom.md
      - how-to/histories.md
      - how-to/own-model.md
      - how-to/fuzzing.md
      - how-to/mutants.md
      - how-to/ci.md
      - how-to/shrinking.md
      - how-to/fix-races.md
      - how-to/traces.md
  - Reference:
      - reference/api.md
      - reference/commands.md
      - Faults:
          - All faults: reference/faults/README.md
          - cancel: reference/faults/cancel.md
          - clients: reference/faults/clients.md
          - clock: reference/faults/clock.md
          - disconnect: reference/faults/disconnect.md
          - disk: reference/faults/disk.md
          - drift: reference/faults/drift.md
          - files: reference/faults/files.md
          - kill: reference/faults/kill.md
          - membership: reference/faults/membership.md
          - packets: reference/faults/packets.md
          - partition: reference/faults/partition.md
          - pause: reference/faults/pause.md
          - power: reference/faults/power.md
          - reset: reference/faults/reset.md
          - restart: reference/faults/restart.md
          - rot: reference/faults/rot.md
          - slow: reference/faults/slow.md
          - stress: reference/faults/stress.md
          - strobe: reference/faults/strobe.md
          - worker: reference/faults/worker.md
          - Safety on hosts: reference/faults/safety.md
      - reference/workloads.md
      - Checkers:
          - Consistency of registers: reference/checkers/README.md
          - reference/checkers/transactions.md
          - reference/checkers/probes.md
          - reference/checkers/collections.md
          - reference/checkers/durability.md
          - reference/checkers/convergence.md
          - reference/checkers/lost-updates.md
          - reference/checkers/recovery.md
      - reference/simulation.md
      - reference/report.md
      - reference/history-format.md
      - benchmarks.md
      - planted-bugs.md
      - evidence/known-bugs.md
      - evidence/findings.md
  - Store:
      - store/README.md
      - store/transactions.md
      - store/coordination.md
      - store/security.md
  - Course:
      - course/README.md
      - course/cap.md
      - course/pacelc.md
      - course/quorum.md
      - course/sharding.md
      - course/transactions.md
      - course/events.md
      - course/services.md
      - course/metrics.md
      - course/traces.md
      - course/systems.md
  - Internals:
      - ARCHITECTURE.md
      - contributing.md
      - tests.md
      - test-support.md
      - design/debugging.md
      - design/simulator.md
      - design/search.md
      - design/journeys.md
      - The checkers:
          - design/linearizability.md
          - design/unique-values.md
          - design/collections.md
          - design/unknown-outcomes.md
      - The store:
          - design/caspaxos.md
          - design/transactions.md
          - design/watches.md
          - design/expiry.md
          - design/data.md
          - design/swim.md
          - design/ownership.md
          - design/repair.md
