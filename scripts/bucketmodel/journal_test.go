package bucketmodel

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"
)

// effect is an observation that shows that a step has reached the code that it is meant for.
type effect string

const (
	uploadedTogether effect = "several uploads have one millisecond"
	compacted        effect = "blocks are compacted"
	swept            effect = "a marked block is deleted"
	readFromBucket   effect = "a query reads a sample that only the bucket has"
	erased           effect = "a rewrite omits deleted samples"
	expired          effect = "a step of series_retention is erased in the bucket"
	revived          effect = "a corrected series_retention brings samples back"
	imported         effect = "an import adds samples to a result"
	importedAgain    effect = "a repeated import ends a loss"
	undone           effect = "an undo removes samples from a result"
	lossReported     effect = "a listing reports a loss"
	incomplete       effect = "a result without an uploaded sample is incomplete"
	uploadedAgain    effect = "a vanished block is uploaded again"
	returned         effect = "a block's return ends its loss"
	localLoss        effect = "a node lacks a local block"
	readFailed       effect = "a read fails"
	uploadedAstray   effect = "a block is uploaded to the wrong bucket"
	rolledBack       effect = "a restore goes back before an upload"
	overlapped       effect = "a copy runs during an upload"
	tookOver         effect = "a take-over ends another instance's claim"
)

// journal holds the history and the effects of one seed. It is safe for concurrent use.
type journal struct {
	t *testing.T

	mu      sync.Mutex
	history strings.Builder
	effects map[effect]bool
}

func (j *journal) note(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	fmt.Fprintf(&j.history, "%s %s\n", timeText(time.Now().UnixMilli()), fmt.Sprintf(format, args...))
}

func (j *journal) detail(format string, args ...any) { j.note("    "+format, args...) }

// Write adds a line of a node's log.
func (j *journal) Write(line []byte) (int, error) {
	j.detail("%s", strings.TrimSpace(string(line)))
	return len(line), nil
}

func (j *journal) observe(e effect, happened bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if happened {
		j.effects[e] = true
	}
}
