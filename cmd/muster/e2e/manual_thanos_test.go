package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/layout"
)

// thanosBed is a cluster whose bucket holds one old sample each for team-a and team-b.
type thanosBed struct {
	*bed
	bucket string
	at     time.Time // timestamp of the samples
}

// sectionOf returns the text below a heading in a documentation page, up to the next heading.
func sectionOf(t *testing.T, page, heading string) string {
	t.Helper()
	return matchIn(t, readDoc(t, page)+"\n## ", `(?s)# `+heading+`\n(.*?)\n##+ `)
}

// commandsIn returns the indented lines of a text.
func commandsIn(text string) (commands []string) {
	text = strings.ReplaceAll(fencedBlock.ReplaceAllString(text, ""), "\\\n", " ")
	for _, m := range regexp.MustCompile(`(?m)^    (\S.*)$`).FindAllStringSubmatch(text, -1) {
		commands = append(commands, m[1])
	}
	return commands
}

func TestTheManualsThanosSettingsFitTheBlocks(t *testing.T) {
	inBubble(t, func(t *testing.T) { blocksForThanos(t) })
}

// blocksForThanos fills a bucket and checks that the documented Thanos settings match the labels of
// its blocks. It also returns the documentation section on querying a single tenant, and the
// documented Thanos Compactor command.
func blocksForThanos(t *testing.T) (b thanosBed, oneTenant string, compact []string) {
	b = thanosBed{bucket: t.TempDir(), at: time.Now().Add(-72 * time.Hour).Truncate(time.Second)}
	conf := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", b.bucket)
	b.bed = slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.Bucket = []byte(conf) })
	b.save("bucket.yaml", conf)
	for _, tenant := range []string{"team-a", "team-b"} {
		b.cli(0, "tenant", "create", tenant, "--out-of-order-window", "4d")
		b.write(0, tenant, batch("m", 1, b.at.UnixMilli())...)
		testkit.Eventually(b.t, "all replicas have the sample", func() error { return b.placed(tenant, 1) })
		b.cutAndShip(tenant)
	}
	require.Len(t, b.blockLabels(), 2)

	section := sectionOf(t, "docs/thanos.md", "Store Gateway and Compactor") + sectionOf(t, "docs/thanos-reference.md", "Copies per replica")
	compact = []string{"thanos compact --objstore.config-file bucket.yaml " + matchIn(t, section, `(--wait .*)`) + " " + matchIn(t, section, `(--deduplication.replica-label=\w+)`)}
	replica := matchIn(t, compact[0], `--deduplication.replica-label=(\w+)`)
	require.Contains(t, readDoc(t, "docs/move-from-thanos.md"), "--query.replica-label="+replica)
	oneTenant = sectionOf(t, "docs/thanos-reference.md", "A Querier for one tenant")
	selector := fencedBlock.FindStringSubmatch(oneTenant)[2]
	b.save(matchIn(t, oneTenant, `--selector.relabel-config-file (\S+)`), selector)
	var rules []*relabel.Config
	require.NoError(t, yaml.Unmarshal([]byte(selector), &rules))
	for _, rule := range rules {
		require.NoError(t, rule.Validate(model.UTF8Validation))
	}
	for _, of := range b.blockLabels() {
		require.Equal(t, of.Get("tenant_id") == "team-a", relabel.ProcessBuilder(labels.NewBuilder(of), rules...), "the Store Gateway loads %v", of)
		require.Equal(t, labels.FromStrings("tenant_id", of.Get("tenant_id")), labels.NewBuilder(of).Del(replica).Labels(), "the Compactor merges equal labels")
	}
	return b, oneTenant, compact
}

// blockLabels returns the external labels of the blocks that are not marked for deletion.
func (b thanosBed) blockLabels() (all []labels.Labels) {
	files, err := filepath.Glob(filepath.Join(b.bucket, "*", "meta.json"))
	require.NoError(b.t, err)
	for _, file := range files {
		var meta layout.Meta
		text, _ := os.ReadFile(file)
		if _, err := os.Stat(filepath.Join(filepath.Dir(file), "deletion-mark.json")); err != nil && json.Unmarshal(text, &meta) == nil {
			all = append(all, labels.FromMap(meta.Thanos.Labels))
		}
	}
	return all
}
