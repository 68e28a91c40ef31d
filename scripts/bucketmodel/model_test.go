package bucketmodel

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

var (
	seedFlag  = flag.Uint64("seed", 1, "first seed")
	seedsFlag = flag.Uint64("seeds", 0, "number of seeds; a single seed prints its history")
	stepsFlag = flag.String("steps", "", "comma-separated steps to run instead of the seed's; - skips a step")
	logsFlag  = flag.Bool("logs", false, "add the nodes' logs to the history")
)

const (
	stepsPerSeed = 10
	quickSeeds   = 2
	// seedsForAllEffects is the number of seeds in which each effect must occur.
	seedsForAllEffects = 100
)

// world holds the machines and buckets of one seed, and the model's knowledge of them.
type world struct {
	*testkit.World
	*journal
	random *rand.Rand

	right, wrong *bucket
	// primary gets the samples and the commands. other is a second instance of the cluster, or nil.
	primary, other *node
	machines       int
	backups        []disk

	created   time.Time // of the tenant
	retention time.Duration
	// changed is the time of the last start, or vanished or returned block. Only later listings can know of it.
	changed  time.Time
	vanished []vanished
	imports  []importRun
	// removals report whether a sample was removed on purpose, so that complete results may lack it.
	removals []func(sample) bool
}

func (w *world) running() []*node {
	return slices.DeleteFunc([]*node{w.primary, w.other}, func(n *node) bool { return n == nil || n.Node == nil })
}

// TestMain collects garbage rarely, because Prometheus allocates 30 MB of buffers for each block.
func TestMain(m *testing.M) {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(512 << 20)
	m.Run()
}

func TestRandomHistories(t *testing.T) {
	testkit.Long(t)
	seeds := cmp.Or(*seedsFlag, quickSeeds)
	seen := map[effect]int{}
	for seed := *seedFlag; seed < *seedFlag+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			for e := range simulate(t, seed, cmp.Or(*stepsFlag, stepsOf(seed))) {
				seen[e]++
			}
		})
	}
	if seeds >= seedsForAllEffects && *stepsFlag == "" {
		assertAllEffects(t, seen)
	}
}

// assertAllEffects takes the number of histories with each effect.
func assertAllEffects(t *testing.T, seen map[effect]int) {
	for _, s := range steps {
		for _, e := range s.effects {
			t.Logf("in %d histories, %s", seen[e], e)
			assert.Positive(t, seen[e], "the step %s lacks an effect: %s", s.name, e)
		}
	}
}

// stepsOf returns the comma-separated names of a seed's steps.
func stepsOf(seed uint64) string {
	random := rand.New(rand.NewPCG(seed, seed))
	var choices []string
	for _, s := range steps {
		if !s.optional || random.IntN(2) == 0 {
			choices = append(choices, slices.Repeat([]string{s.name}, s.weight)...)
		}
	}
	names := []string{"backlog"}
	for len(names) < stepsPerSeed {
		names = append(names, choices[random.IntN(len(choices))])
	}
	if random.IntN(2) == 0 { // local blocks and gaps can hide a forgotten loss
		names = append(names, "expire")
	}
	return strings.Join(names, ",")
}

// simulate runs comma-separated steps, checks both invariants, and returns the effects.
func simulate(t *testing.T, seed uint64, names string) map[effect]bool {
	cryptotest.SetGlobalRandom(t, seed)
	log := &journal{effects: map[effect]bool{}}
	defer func() {
		if t.Failed() || *seedsFlag == 1 {
			t.Logf("make bucket-model SEEDS=1 SEED=%d STEPS=%s\n%s", seed, names, &log.history)
		}
	}()
	testkit.Bubble(t, func(t *testing.T) {
		log.t = t
		w := newWorld(log, seed)
		for i, name := range strings.Split(names, ",") {
			// Each step has its own generator, so that skipping a step leaves the choices of the others.
			w.random = rand.New(rand.NewPCG(seed, uint64(i+1)))
			if name != "-" {
				w.note("step %d: %s", i+1, name)
				w.runStep(name)
			}
		}
		w.endFaults()
		w.checkNoLoss()
	})
	return log.effects
}

func (w *world) runStep(name string) {
	i := slices.IndexFunc(steps, func(s step) bool { return s.name == name })
	require.NotEqual(w.t, -1, i, "unknown step %q", name)
	listed := !w.oneIn(4) // otherwise the next step comes before any listing
	steps[i].run(w)
	if listed {
		w.list()
		w.run(pick(w, 0, 2*round))
	}
	w.run(time.Second)
}

// newWorld starts a node with a tenant that is older than all samples.
func newWorld(log *journal, seed uint64) *world {
	w := &world{World: testkit.WorldOf(log.t), journal: log, random: rand.New(rand.NewPCG(seed, 0))}
	w.right = newBucket("right", log)
	w.wrong = newBucket("wrong", log)
	w.retention = pick(w, day, 4*day, 12*day, 30*day)
	w.primary = w.newNode(disk{w.newDir(), sampleSet{}})
	w.t.Cleanup(func() {
		for _, n := range w.running() {
			w.stop(n)
		}
	})
	w.start(w.primary)
	_, err := w.command("tenant", "create", tenant, "--retention", w.retention.String())
	require.NoError(w.t, err)
	w.created = time.Now()
	w.stop(w.primary)
	w.backUp()
	time.Sleep(maxSampleAge + time.Duration(1+w.random.IntN(14))*day)
	w.start(w.primary)
	return w
}
