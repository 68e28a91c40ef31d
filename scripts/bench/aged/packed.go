package aged

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// PackedSize is the row of the bytes per sample of DenseDays.
var PackedSize = Row{"bytes per sample of a packed day", 0.58, "0.40"}

// PackedDashboards returns a part with first loads of the local blocks of Quarter.
func PackedDashboards(name string, now time.Time, rounds int) Part {
	endingAgo := func(v view, age int64) func(int64) []string {
		return func(round int64) []string { return v.uncachedLoad(round, firstSteps)(now.UnixMilli() - age) }
	}
	p := Part{Name: name, Profiles: map[string]func(int64) Burst{}}
	p.addRounds(Row{"first load of 15 days", 1.05, "0.7"}, "15d", rounds, endingAgo(localView, 4*hour))
	p.addRounds(Row{"dashboard of one hour, five days ago", 1.25, "1"}, "1h", rounds, endingAgo(hourView, 5*day))
	return p
}

// PackedInstants returns a part with instant queries of all series of DenseDays.
func PackedInstants(name string, dense Dataset, rounds int) Part {
	const queries, firstOffset, gap = 10, 40_000 * second, 3000 * second
	p := Part{Name: name, Profiles: map[string]func(int64) Burst{}}
	p.addRounds(Row{"10 instant queries of all series, days ago", 2, "1.2"}, "instant", rounds, func(round int64) (paths []string) {
		for i := range int64(queries) {
			expr := fmt.Sprintf(`count({job="node",x!="%d"} > 0)`, round*queries+i)
			paths = append(paths, InstantPath(expr, dense.start+firstOffset+i*gap+round*second))
		}
		return paths
	})
	return p
}

// addRounds adds a burst that opens the blocks, the measured bursts, and a profile that continues their sequence.
func (p *Part) addRounds(row Row, profile string, rounds int, paths func(round int64) []string) {
	burst := func(row Row, round int64) Burst {
		return Burst{Row: row, Paths: func(int64) []string { return paths(round) }}
	}
	p.Bursts = append(p.Bursts, burst(Row{}, 0))
	for i := range int64(rounds) {
		p.Bursts = append(p.Bursts, burst(row, 1+i))
	}
	p.Profiles[p.Name+" "+profile] = func(i int64) Burst { return burst(Row{}, 1+int64(rounds)+i) }
}

// CheckPacked is like CheckMerged, and also returns an error unless the archive has blocks that ended at least a day
// ago, all of which are packed.
func CheckPacked(archive string, now time.Time) error {
	if err := CheckMerged(archive, now); err != nil {
		return err
	}
	entries, err := os.ReadDir(archive)
	if err != nil {
		return err
	}
	hasDue := false
	for _, entry := range entries {
		if !entry.IsDir() {
			continue
		}
		name := entry.Name()
		id, err := ulid.Parse(name[:min(len(name), ulid.EncodedSize)])
		if err != nil {
			continue
		}
		b, err := blockdir.Read(filepath.Join(archive, name), id)
		if err != nil {
			return err
		}
		if b.MaxTime+day > now.UnixMilli() {
			continue
		}
		if _, isPacked := blockdir.PackedSizes(b.BlockMeta); !isPacked {
			return fmt.Errorf("block %s is not packed", b.Dir)
		}
		hasDue = true
	}
	if !hasDue {
		return fmt.Errorf("%s has no block that is older than a day", archive)
	}
	return nil
}
