package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// uploadAfterBackup uploads 50 samples, stops n1, and gives it a backup of its directory from before the write.
func (b *historyBed) uploadAfterBackup(age time.Duration) string {
	b.awaitListing()
	backup := b.copyOfDirectory(0)
	block := b.upload(age)
	b.awaitListing()
	b.stop(0)
	b.replaceDirectory(0, backup)
	return block
}

func TestOtherSamplesOfTheSameTimeDoNotReplaceALostBlock(t *testing.T) {
	for name, file := range map[string]string{"missing": "", "without meta.json": "meta.json"} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				block := b.uploadAfterBackup(5 * time.Hour)
				at := bucketMetas(t, b.bucket)[0].MinTime
				b.start(0)
				b.settle()
				b.cli(0, "bucket", "take-over")
				b.write(0, "a", batch("late", 60, at)...)
				b.cutAndShip("a")
				b.awaitListing()
				require.Equal(t, "50 complete", b.result(0))

				require.NoError(t, os.RemoveAll(filepath.Join(block, file)))
				b.awaitListing()
				b.cutAndShip("a")
				b.awaitListing()
				require.NoFileExists(t, filepath.Join(block, "deletion-mark.json"), "no other block has its samples")
				require.Contains(t, b.alarms(0), filepath.Base(block), b.result(0))
			})
		})
	}
}

func TestARestoredNodeReadsABlockThatWasMissingAtItsStart(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		block := b.uploadAfterBackup(5 * time.Hour)
		aside := filepath.Join(t.TempDir(), "block")
		require.NoError(t, os.Rename(block, aside))
		b.start(0)
		b.awaitListing()
		whileMissing := b.result(0)
		require.NoError(t, os.Rename(aside, block))
		b.awaitListing()
		require.Equal(t, []string{"0 with a warning", "50 complete"}, []string{whileMissing, b.result(0)})
	})
}

func TestTheStatusNamesACorruptBlockAfterARestart(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		block := b.importOld(twoMonths)
		file := filepath.Join(block, "chunks", "000001")
		data, err := os.ReadFile(file)
		require.NoError(t, err)
		data[100] ^= 1
		require.NoError(t, os.WriteFile(file, data, 0o600))
		require.Equal(t, "status 503", b.result(0))
		b.awaitListing()
		require.Contains(t, b.alarms(0), "the bucket has lost 1 block")
		b.stop(0)
		b.start(0)
		b.awaitListing()
		require.Contains(t, b.alarms(0), filepath.Base(block), "nobody has accepted the loss")
	})
}

func TestALossOutlastsARevertedRetention(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		require.NoError(t, os.RemoveAll(b.importOld(2*twoMonths)))
		b.awaitListing()
		require.Equal(t, "2000 with a warning", b.result(0))
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "30d", "--now")
		b.awaitListing()
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "300d")
		b.awaitListing()
		require.Equal(t, "2000 with a warning", b.result(0), b.alarms(0))
	})
}

func TestAThanosReplacementThatNoListingSawIsMissed(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		block := b.importOld(twoMonths)
		mark := fmt.Appendf(nil, `{"id":%q,"version":1,"details":"source of compacted block","deletion_time":%d}`, filepath.Base(block), time.Now().Unix())
		require.NoError(t, os.WriteFile(filepath.Join(block, "deletion-mark.json"), mark, 0o600))
		b.awaitListing()
		require.NotEqual(t, "0 complete", b.result(0), b.alarms(0))
	})
}
