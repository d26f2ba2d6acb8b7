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
  - Test your application:
      - how-to/existing-tests.md
      - Tutorial:
          - tutorial/1-first-failure.md
          - tutorial/2-read-the-report.md
          - tutorial/3-faults.md
          - tutorial/4-search-and-shrink.md
          - tutorial/5-ci.md
      - Your service:
          - how-to/pytest.md
          - how-to/databases.md
          - how-to/fakes.md
          - how-to/django.md
          - how-to/flask.md
          - how-to/fastapi.md
      - Your test:
          - how-to/journeys.md
          - how-to/any-language.md
          - how-to/scenarios.md
      - The result:
          - concepts/verdicts.md
          - concepts/passing.md
          - how-to/fix-races.md
          - concepts/simulator.md
  - Test a database:
      - Concepts:
          - concepts/histories.md
          - concepts/consistency.md
          - concepts/faults.md
      - Your database:
          - how-to/systems.md
          - how-to/containers.md
          - how-to/hosts.md
          - vagrant.md
          - how-to/maelstrom.md
      - Finding bugs:
          - how-to/fuzzing.md
          - how-to/shrinking.md
          - how-to/traces.md
          - how-to/mutants.md
          - how-to/ci.md
      - Recorded histories:
          - how-to/histories.md
          - how-to/own-model.md
  - The store:
      - store/README.md
      - store/transactions.md
      - store/coordination.md
      - store/security.md
      - Design:
          - design/caspaxos.md
          - design/transactions.md
          - design/watches.md
          - design/expiry.md
          - design/data.md
          - design/swim.md
          - design/ownership.md
          - design/repair.md
  - The course:
      - course/README.md
      - course/demos.md
  - Reference:
      - reference/keywords.md
      - reference/service.md
      - reference/scenarios.md
      - reference/pytest.md
      - reference/api.md
      - reference/older-styles.md
      - reference/commands.md
      - reference/search.md
      - reference/simulation.md
      - Faults:
          - All faults: reference/faults/README.md
          - reference/faults/processes.md
          - reference/faults/requests.md
          - reference/faults/network.md
          - reference/faults/disks.md
          - reference/faults/clocks.md
          - reference/faults/steps.md
          - Safety on hosts: reference/faults/safety.md
      - reference/workloads.md
      - Checkers:
          - Consistency of registers: reference/checkers/README.md
          - reference/checkers/transactions.md
          - reference/checkers/collections.md
          - reference/checkers/durability.md
          - reference/checkers/recovery.md
      - reference/report.md
      - reference/history-format.md
      - concepts/glossary.md
  - Evidence:
      - evidence/blind-trial.md
      - evidence/known-bugs.md
      - evidence/findings.md
      - benchmarks.md
      - alternatives.md
  - Internals:
      - ARCHITECTURE.md
      - contributing.md
      - tests.md
      - design/simulator.md
      - design/search.md
      - design/journeys.md
      - The checkers:
          - design/linearizability.md
          - design/unique-values.md
          - design/collections.md
          - design/unknown-outcomes.md
