package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/entry"
)

// Snapshot archives may be stored in places unfit for secrets, so they must contain only the hashes
// of tokens.
func TestAnArchiveHoldsNoSecret(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.add("n1")
		made := n.init(entry.InitRequest{Name: "test", ReplicationFactor: 1, Slots: 2})
		var out bytes.Buffer
		if _, err := n.node.WriteSnapshot(n.ctx(), &out, false); err != nil {
			t.Fatal(err)
		}
		for _, token := range made.JoinTokens {
			if secret := token[strings.LastIndexByte(token, '.')+1:]; bytes.Contains(out.Bytes(), []byte(secret)) {
				t.Error("the archive holds the secret of a token")
			}
		}
		keys, err := filepath.Glob(filepath.Join(n.dir, "pki", "*.key"))
		if err != nil || len(keys) != 2 {
			t.Fatalf("keys %v: %v", keys, err)
		}
		for _, file := range keys {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Contains(out.Bytes(), bytes.TrimSpace(text)) || bytes.Contains(out.Bytes(), []byte("PRIVATE KEY")) {
				t.Errorf("the archive holds %s", file)
			}
		}
	})
}
