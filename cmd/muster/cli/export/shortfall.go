package export

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Shortfall returns a warning if a directory has an export that lacks samples, and otherwise "". It reads no block.
func Shortfall(dir string) string {
	var p progress
	if durable.ReadJSON(filepath.Join(dir, progressName), &p) != nil {
		return ""
	}
	lost := 0
	for _, one := range p.Parts {
		if _, err := os.Stat(filepath.Join(dir, one.Block.String())); err != nil && !one.Block.IsZero() {
			lost++
		}
		for _, l := range one.Lost {
			if l.Missing > 0 {
				lost++
			}
		}
	}
	var reasons []string
	if p.Unfinished {
		reasons = append(reasons, "its last run has not finished")
	}
	if lost > 0 {
		reasons = append(reasons, "it has lost "+display.Plural(lost, "block"))
	}
	if skipped := len(p.result().Skipped); skipped > 0 {
		reasons = append(reasons, "it has skipped "+display.Plural(skipped, "time range"))
	}
	if len(reasons) == 0 {
		return ""
	}
	return dir + " is an incomplete export: " + strings.Join(reasons, ", and ") + "; if the exported tenant still exists, repeat the export first"
}
