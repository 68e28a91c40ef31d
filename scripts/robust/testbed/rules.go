package testbed

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// ApplyRules runs `rules apply` on a node, with a file of the given text.
func (r *Run) ApplyRules(ctx context.Context, n *fleet.Node, tenant, text string) error {
	file := filepath.Join(r.Dir, "rules.yml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return err
	}
	if _, err := n.CLI(ctx, "rules", "apply", "--tenant", tenant, file); err != nil {
		return fmt.Errorf("apply the rules of tenant %s on %s: %w", tenant, n.Name, err)
	}
	return nil
}
