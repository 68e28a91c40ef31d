# Proposes updates of Go modules and workflow actions. Each pull request runs the workflow test.yml.
version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule:
      interval: weekly
    commit-message:
      prefix: go.mod
    groups:
      # Prometheus and Raft get their own pull requests. UPGRADE-PROMETHEUS.md has the steps for Prometheus.
      libraries:
        patterns: ["*"]
        exclude-patterns: ["github.com/prometheus/prometheus", "github.com/hashicorp/raft*"]
        update-types: [minor, patch]

  - package-ecosystem: gomod
    directories: ["/scripts/tools", "/scripts/tools/*"]
    schedule:
      interval: monthly
    commit-message:
      prefix: scripts
    groups:
      tools:
        patterns: ["*"]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    commit-message:
      prefix: workflows
    groups:
      actions:
        patterns: ["*"]
