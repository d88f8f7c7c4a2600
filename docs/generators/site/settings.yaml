# Zensical's settings for the manual's site. The sidebar comes from docs/index.md.
site_name: service-registry
# The redirect operations.md and the folder operations/ need different addresses.
use_directory_urls: false

theme:
  # Otherwise each visitor would fetch fonts from Google.
  font: false
  features:
    - content.code.copy
    - navigation.footer
    - navigation.path
    # Each part of the manual has its own sidebar, so users do not see the contributors' pages.
    - navigation.tabs
    - navigation.top
    - search.highlight
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

# Only what GitHub shows in the same way, with the same anchors.
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.tasklist: { custom_checkbox: true }
  - tables
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
