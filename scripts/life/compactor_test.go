package life

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// The simulated Compactor's settings. Its delays are shorter than Thanos' defaults of one and two days, so
// that blocks disappear in short runs too.
const (
	compactInterval      = 97 * time.Minute
	compactRange         = 8 * time.Hour
	consistencyDelay     = 30 * time.Minute
	markDelay            = time.Hour
	compactorDeleteDelay = 90 * time.Minute // unless history is manage
)

func (c *cluster) blockDir(b apitest.Block) string { return filepath.Join(c.bucket(), b.ID.String()) }

// compact runs one round of a Thanos Compactor with vertical compaction. It leaves half of its work for
// later rounds, and sometimes stops before it has marked a compaction's inputs. As in Thanos, a marked block
// supersedes others for half of the delay, and only a no-compact mark keeps it from being merged meanwhile.
func (c *cluster) compact(random *rand.Rand) (err error) {
	blocks, _ := apitest.ListBlocks(c.bucket()) // The bucket may be broken.
	blocks, superseded := apitest.Deduplicate(slices.DeleteFunc(blocks, func(b apitest.Block) bool {
		if b.IsMarkedFor(c.deleteDelay) {
			err = errors.Join(err, os.RemoveAll(c.blockDir(b)))
			return true
		}
		return b.IsMarkedFor(c.deleteDelay / 2)
	}))
	for _, t := range c.liveTenants() {
		groups := map[string][]apitest.Block{}
		for _, b := range blocks {
			if t.ownsBlock(b) && time.Since(b.ID.Timestamp()) >= consistencyDelay && !exists(filepath.Join(c.blockDir(b), "no-compact-mark.json")) {
				key := fmt.Sprint(b.External, b.MinTime/compactRange.Milliseconds())
				groups[key] = append(groups[key], b)
			}
		}
		for _, inputs := range groups {
			if len(inputs) == 1 || random.IntN(2) == 0 {
				continue
			}
			err = errors.Join(err, c.mergeBlocks(inputs))
			if random.IntN(4) > 0 {
				superseded = append(superseded, inputs...)
			}
		}
	}
	for _, b := range superseded {
		if !b.IsMarkedFor(0) {
			err = errors.Join(err, c.markSuperseded(b))
		}
	}
	return err
}

// markSuperseded writes a deletion mark with Thanos' details, for which the nodes verify the replacement.
func (c *cluster) markSuperseded(b apitest.Block) error {
	mark := fmt.Appendf(nil, `{"id":%q,"version":1,"details":"outdated block","deletion_time":%d}`, b.ID, time.Now().Unix())
	return os.WriteFile(filepath.Join(c.blockDir(b), "deletion-mark.json"), mark, 0o600)
}

// ownsBlock reports whether a block in the bucket belongs to the tenant, rather than to another tenant or
// a deleted tenant of the same name.
func (t *tenant) ownsBlock(b apitest.Block) bool {
	return b.External.Get("tenant_id") == t.name && !slices.ContainsFunc(b.Sources, func(s ulid.ULID) bool { return t.inherited[s] })
}

// sourcesInBucket returns the sources of the blocks with a tenant's name, even during a bucket outage.
func (c *cluster) sourcesInBucket(name string) map[ulid.ULID]bool {
	synctest.Wait()
	blocks, _ := apitest.ListBlocks(c.bucketFiles())
	sources := map[ulid.ULID]bool{}
	for _, b := range blocks {
		for _, s := range b.Sources {
			if b.External.Get("tenant_id") == name {
				sources[s] = true
			}
		}
	}
	return sources
}

// mergeBlocks uploads a block with the samples and sources of the inputs.
func (c *cluster) mergeBlocks(inputs []apitest.Block) error {
	out := apitest.Block{ID: ulid.MustNewDefault(time.Now()), External: inputs[0].External, MinTime: inputs[0].MinTime}
	for _, b := range inputs {
		series, err := b.ReadSeries()
		if err != nil {
			return fmt.Errorf("block %s: %w", b.ID, err)
		}
		out.Series, out.Sources = append(out.Series, series...), append(out.Sources, b.Sources...)
		out.MinTime, out.MaxTime = min(out.MinTime, b.MinTime), max(out.MaxTime, b.MaxTime)
	}
	slices.SortFunc(out.Sources, ulid.ULID.Compare)
	out.Sources = slices.Compact(out.Sources)
	c.thanosCompactions.Add(1)
	return out.Write(c.bucket())
}
