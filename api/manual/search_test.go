package manual

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSearchUnderstandsOtherWordsForATask(t *testing.T) {
	for want, queries := range map[string][]string{
		`^send.md .*script`:   {"push", "pushgateway", "Push Gateway", "push metrics", "cron job"},
		`^backup.md Back up`:  {"backup", "backups", "back up", "how do I make a backup"},
		`^backup.md Restore `: {"restore a backup", "restore backup"},
	} {
		for _, query := range queries {
			found := theBook(t).search(query)
			require.NotEmpty(t, found, query)
			assert.Regexp(t, want, found[0].Page.Path+" "+found[0].Heading, query)
		}
	}
}
