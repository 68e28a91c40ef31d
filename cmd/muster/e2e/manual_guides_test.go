package e2e

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

const threeMachinesPage = "docs/three-machines.md"

// varyingOutput matches the parts of a command's output that differ between runs.
var varyingOutput = regexp.MustCompile(`muster-\w+|\btest\b|\d[\w.:]*( [KMGT]iB| ms| s\b)?`)

func shapeOf(output string) string {
	return strings.Join(strings.Fields(varyingOutput.ReplaceAllString(output, "#")), " ")
}

// requireShown requires that an output has each line that a text shows, apart from numbers.
func requireShown(t *testing.T, text, output string) {
	t.Helper()
	for _, block := range fencedBlock.FindAllStringSubmatch(text, -1) {
		if block[1] == "" {
			for line := range strings.Lines(block[2]) {
				require.Contains(t, shapeOf(output), shapeOf(line), output)
			}
		}
	}
}

// followGuide saves the files of a text, runs its muster commands, and compares their output.
func (b *bed) followGuide(text string) {
	b.t.Helper()
	pairs := []string{"10.0.0.1:19391", b.nodes[0].cfg.Peer, "/mnt", b.dir}
	for _, file := range regexp.MustCompile("(?s)```yaml\n# (\\S+)\n(.*?)```").FindAllStringSubmatch(text, -1) {
		pairs = append(pairs, file[1], b.save(file[1], file[2]))
	}
	text = strings.ReplaceAll(text, " && muster ", "\n    muster ") // each command must succeed anyway
	steps := regexp.MustCompile(`(?m)^    (?:n(\d)\$ )?muster (.+?)(?: +[#>] .*)?$`).FindAllStringSubmatch(text, -1)
	require.NotEmpty(b.t, steps)
	var last, all string
	for _, step := range steps {
		i := int(cmp.Or(step[1], "1")[0] - '1')
		if strings.HasPrefix(step[2], "server ") {
			_, err := configFromFlags(b.t, shellWords(step[2])[1:]...)
			require.NoError(b.t, err)
			b.start(i)
			continue
		}
		command := strings.ReplaceAll(strings.NewReplacer(pairs...).Replace(step[2]), "TOKEN", strings.TrimSpace(last))
		out, msg, code := b.try(i, shellWords(command)...)
		require.Zero(b.t, code, "%s: %s%s", command, msg, out)
		last = out
		all += msg + out
	}
	requireShown(b.t, text, all)
}

func TestTheGuidesPrintWhatTheyShow(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
		configure := func(c *server.Config) {
			c.Bucket = []byte(bucket)
			c.Zone = map[string]string{"n1": "a", "n2": "b", "n3": "c", "n4": "a"}[c.Name]
		}
		b := slottedBed(t, 3, 3, fewSlots, configure)
		b.write(0, "", batch("up", 1, time.Now().UnixMilli())...)
		b.write(0, "team-a", sample{labels.FromStrings("__name__", "up", "password", "x"), time.Now().UnixMilli(), 1})
		b.followGuide(sectionOf(t, "docs/one-machine.md", "See a graph"))
		b.followGuide(sectionOf(t, "docs/one-machine.md", "Fire an alert"))
		time.Sleep(2 * time.Minute)
		b.tenantCaller("").gets("/api/v1/alerts", 200, `"state":"firing"`)
		requireShown(t, sectionOf(t, threeMachinesPage, "Create a cluster"), b.cli(0, "cluster", "status"))
		for page := range strings.FieldsSeq("troubleshoot grafana long-term-storage rules delete-series") {
			b.followGuide(readDoc(t, "docs/"+page+".md"))
		}
		require.Empty(t, b.query(0, "-t", "team-a", "up"))
		b.followGuide(sectionOf(t, "docs/backup.md", "Back up a cluster"))
		b.followGuide(sectionOf(t, "docs/backup.md", "Restore a backup"))
		b.add(configure)
		for _, heading := range []string{"Add a node", "Remove a node", "Stop a node temporarily"} {
			b.followGuide(sectionOf(t, "docs/nodes.md", heading))
		}
		require.Len(t, b.query(0, "-t", "default-tenant", "last_over_time(up[1h])"), 1)
	})
}
