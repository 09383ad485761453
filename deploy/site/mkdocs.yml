# The manual as a site; deploy/bin/site.sh builds it. hooks.py takes the navigation from its index.
site_name: RaftMQ
docs_dir: ../../docs
hooks: [hooks.py]
use_directory_urls: false
strict: true
validation: {omitted_files: warn, unrecognized_links: warn, anchors: warn}
exclude_docs: "*.json"
theme:
  name: material
  # The pages load nothing from other hosts.
  font: false
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: teal}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: teal}
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
plugins:
  - search: {lang: [en, zh], separator: '[\s\u200b\-,:()"`/]+'}
markdown_extensions:
  # The last two give lists and anchors the meaning that they have in the repository.
  - pymdownx.superfences
  - mdx_truly_sane_lists
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
