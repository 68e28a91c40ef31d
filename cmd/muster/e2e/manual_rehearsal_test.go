package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
)

func TestARehearsalAsTheManualSays(t *testing.T) {
	t.Run("an intact copy passes", func(t *testing.T) {
		withHistory(t, 1, func(t *testing.T, b *historyBed) {
			output, code := b.rehearse(func(string) {})
			require.Zero(t, code, output)
			require.Contains(t, output, "only reads the bucket")
			require.Contains(t, output, "{}  2\n")
			require.Regexp(t, "compared with the catalogue .*\nPASSED: .*\n$", output)
			require.NotContains(t, b.alarms(0), "bucket")
		})
	})
	t.Run("a corrupted chunk fails", func(t *testing.T) {
		withHistory(t, 1, func(t *testing.T, b *historyBed) {
			output, code := b.rehearse(func(copied string) {
				files, err := filepath.Glob(filepath.Join(copied, "*", "chunks", "000001"))
				require.NoError(t, err)
				data, err := os.ReadFile(files[0])
				require.NoError(t, err)
				data[len(data)-5] ^= 1
				require.NoError(t, os.WriteFile(files[0], data, 0o600))
			})
			require.Equal(t, 3, code, output)
			require.Regexp(t, "damaged .*checksum mismatch.*\n.*\nFAILED: 1 of 1 block\n$", output)
		})
	})
}

// rehearse follows the manual, with os.CopyFS in place of rclone. It returns the output and the last exit code.
func (b *historyBed) rehearse(afterCopy func(dir string)) (output string, code int) {
	t := b.t
	b.cli(0, "bucket", "import", "-t", "a", blockToImport(t, t.TempDir(), 2, 30*24*time.Hour+time.Minute, layout.Thanos{}))
	copied := filepath.Join(b.dir, "copied")
	file := filepath.Join(b.dir, "copy.yml")
	require.NoError(t, os.WriteFile(file, bucketConfig(copied), 0o600))
	i := b.spare()
	local := strings.NewReplacer(" --data-dir rehearsal", "", "copy.yml", file, "b.snapshot", b.backup(), "team-a", "a", "(up ", "(old ", "s3:metrics", b.bucket, "/mnt/bucket", copied)
	text := sectionOf(t, "docs/backup.md", "Rehearsals")
	for line := range strings.Lines(text) {
		command, isCommand := strings.CutPrefix(strings.TrimSpace(line), "n4$ ")
		if !isCommand {
			continue
		}
		words := shellWords(local.Replace(command))
		switch words[0] + " " + words[1] {
		case "rclone copy":
			require.NoError(t, os.CopyFS(words[3], os.DirFS(words[2])))
			afterCopy(words[3])
		case "muster server":
			parsed, err := configFromFlags(t, words[2:]...)
			require.NoError(t, err)
			require.Empty(t, parsed.Alertmanagers, "the rehearsal must page nobody")
			b.nodes[i].cfg.Bucket = parsed.Bucket
			b.start(i)
		default:
			var out, msg string
			out, msg, code = b.try(i, words[1:]...)
			require.True(t, code == 0 || words[1] == "query" || words[2] == "status" || words[2] == "verify", "%s: %s", line, msg)
			output += out
			time.Sleep(5 * time.Second)
		}
	}
	return output, code
}
