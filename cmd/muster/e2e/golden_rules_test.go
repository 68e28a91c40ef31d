package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestRulesCommands(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		group := func(name, rule, expr string) string {
			return "- name: " + name + "\n  rules:\n  - " + rule + "\n    expr: " + expr + "\n"
		}
		for name, groups := range map[string]string{
			"node.yml": group("cpu", "record: r", "up") + group("old", "record: o", "up"),
			"next.yml": group("cpu", "record: r", "sum(up)") + group("alerts", "alert: Always", "vector(1)"),
			"bad.yml":  group("cpu", "record: r", "sum(up"),
			"a=b.yml":  "  []\n",
		} {
			text := "\ufeff" + strings.ReplaceAll("groups:\n"+groups, "\n", "\r\n")
			require.NoError(t, os.WriteFile(filepath.Join(b.dir, name), []byte(text), 0o600))
		}
		b.cli(0, "tenant", "create", "a")
		var text strings.Builder
		run := func(lines ...string) {
			for _, line := range lines {
				text.WriteString(b.transcript(0, wordsOf(strings.ReplaceAll(line, "DIR", b.dir))))
			}
		}
		run(
			"rules apply -t a DIR/next.yml --dry-run",
			"rules apply -t a DIR/node.yml DIR/bad.yml",
			"rules apply -t a DIR/node.yml 'Größe / x=DIR/node.yml' --if-version 0",
			"rules apply -t a DIR/node.yml",
			"rules show -t a 'Größe / x'",
			"rules apply -t a node=DIR/next.yml DIR/a=b.yml --prune",
		)
		time.Sleep(90 * time.Second)
		snapshot := filepath.Join(b.dir, "snapshot")
		b.cli(0, "snapshot", "save", snapshot)
		require.Contains(t, b.cli(0, "snapshot", "inspect", snapshot), "2 rule files")
		require.Contains(t, b.warnings("series", "delete", "-t", "a", "up", "--dry-run"), "the tenant has rules")
		run(
			"rules list -t a",
			"tenant set a --rules 2 --alertmanager other --dry-run",
			"rules delete -t a node --dry-run -o json",
			"rules delete -t a node a=b",
			"rules list -o json",
			"snapshot restore DIR/snapshot",
		)
		require.Empty(t, b.warnings("rules", "delete", "-t", "a", "node", "a=b"))
		golden(t, "rules", text.String())
	})
}

func TestRuleOptionsOfATenant(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, wordsOf("settings set tenant_defaults.rules.external_labels=region=eu tenant_defaults.rules.external_url=https://example.org")...)
		b.cli(0, wordsOf(`tenant create a --external-labels x=1,y="2" --external-labels z=3`)...)
		b.cli(0, "tenant", "set", "a", "--self-service")
		shown := b.shownFields("tenant", "show", "a")
		require.Subset(t, shown, map[string]string{
			"rules.external_labels.x": "1", "rules.external_labels.y": "2", "rules.external_labels.z": "3", "rules.self_service": "true",
			"effective_defaults.rules.external_url": "https://example.org", "effective_defaults.limits.rules": "2000",
		})
		require.NotContains(t, shown, "effective_defaults.rules.external_labels.region")
		for _, labels := range []string{"x", "x=1,x=2", "9=1", "x="} {
			_, msg, code := b.try(0, "tenant", "set", "a", "--external-labels", labels)
			require.Equal(t, exitUsage, code, msg)
		}
		apply := func(text string) string { return b.cli(0, "tenant", "apply", "-f", yamlFile(t, text)) }
		for _, options := range []string{`{external_labels: {z: 1.0, a: "b, c"}}`, `{}`, `{external_url: ""}`, `{}`, `{external_labels: {}}`, `{}`, `{alertmanager: "default"}`, `{max_sample_wait: 0}`, `{max_sample_wait: 90s}`} {
			require.Contains(t, apply("id: a\nrules: "+options), "1 changed", options)
			require.Contains(t, apply("id: a\nrules: "+options), "1 unchanged", options)
			require.Contains(t, apply(b.cli(0, "tenant", "show", "a")), "1 unchanged", options)
		}
		require.Equal(t, "rules", b.shownFields(wordsOf("tenant token create a --access read --access rules -o json")...)["access"])
	})
}
