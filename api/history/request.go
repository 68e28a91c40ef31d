package history

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// request is the part of a selection that reads some blocks from one gateway, or one block from the bucket.
type request struct {
	Selection
	blocks map[ulid.ULID]bool
	period ring.Period // chunks may reach beyond it
	span   ring.Period // time range of the blocks
	// hides is true if the samples before Tenant.NotBefore must be dropped.
	hides bool
	// form restores the written labels of all blocks.
	form exported.Form
	// ignored lists the external labels of all blocks that the result omits.
	ignored []string

	// direct is set for a read from the bucket, and the remaining fields for a read from a gateway.
	direct   *blockRead
	store    storepb.StoreClient
	received func(bytes int) // must be called for each message
	maxBytes int             // limit on the size of a message
}

// requests returns the requests for each view.
func (s Selection) requests(views []view, needs []need) [][]request {
	all := make([][]request, len(views))
	for _, n := range needs {
		hides := s.hides(n.Block)
		if hides {
			n.period.Begin = max(n.period.Begin, s.Tenant.NotBefore)
		}
		from, _ := serving(views, n)
		for _, v := range from {
			i := slices.IndexFunc(all[v], func(r request) bool {
				return r.hides == hides && r.form == n.Form && slices.Equal(r.ignored, n.ignored)
			})
			if i < 0 {
				i, all[v] = len(all[v]), append(all[v], request{Selection: s, blocks: map[ulid.ULID]bool{}, period: n.period, span: n.period, hides: hides, form: n.Form, ignored: n.ignored})
			}
			r := &all[v][i]
			r.span = hull(r.span, n.Period())
			if n.MaxTime == 0 { // the catalogue does not have the block
				r.span = coverage.Always
			}
			r.blocks[n.ID], r.period = true, hull(r.period, n.period)
		}
	}
	return all
}

// Protobuf field numbers in Thanos' package hintspb. They are the same for all three methods.
const hintBlockMatchers, hintQueriedBlocks, hintBlockID = 1, 1, 1

// blockHints returns request hints of the named message type that select blocks.
func blockHints(message string, ms ...*storepb.LabelMatcher) *anypb.Any {
	out := &anypb.Any{TypeUrl: "type.googleapis.com/hintspb." + message}
	for _, m := range ms {
		encoded, _ := m.MarshalVT() // encoding a matcher cannot fail
		out.Value = field.AppendBytes(out.Value, hintBlockMatchers, encoded)
	}
	return out
}

// hints selects the request's blocks. A series matcher for the tenant is not enough: in a block without
// the external label, a gateway applies it to the labels of the series, which any sender can choose.
func (r request) hints(message string) *anypb.Any {
	ids := make([]string, 0, len(r.blocks))
	for id := range r.blocks {
		ids = append(ids, id.String())
	}
	return blockHints(message, append(r.Tenant.matchers(nil), &storepb.LabelMatcher{Type: storepb.LabelMatcher_RE, Name: "__block_id", Value: strings.Join(ids, "|")})...)
}

// ErrLimit indicates that a gateway has refused a request as too large. A retry cannot succeed.
var ErrLimit = errors.New("the query exceeds a limit of the Store Gateway")

// limitFlags maps parts of Thanos' errors to the flags that cause them. The gRPC codes vary.
var limitFlags = map[string]string{
	"exceeded series limit": "--store.limits.request-series",
	"exceeded chunks limit": "--store.limits.request-samples",
	"exceeded bytes limit":  "--store.grpc.downloaded-bytes-limit",
}

// gRPC reports the size of a refused message only in this text.
var messageTooLarge = regexp.MustCompile(`received message larger than max \((\d+) vs`)

// messageCopies is how often a message is in memory: as frames, in one buffer, and decoded.
const messageCopies = 3

// run calls send for a gateway. If a message exceeds freeMessageBytes, it reserves the memory for that
// message and starts again.
func (r request) run(ctx context.Context, e *endpoint, method string, send func(context.Context, request) error) error {
	if r.period.Begin > r.period.End {
		return nil
	}
	r.Deleted = r.deletionsIn(r.span.Begin, r.span.End)
	var reserved int64
	defer func() { _ = r.Charge(-reserved) }()
	return e.call(ctx, method, func(ctx context.Context, received func(int)) error {
		for r.store, r.received, r.maxBytes = e.store, received, freeMessageBytes; ; {
			err := send(ctx, r)
			if err == nil || errors.As(err, new(abortError)) {
				return err
			}
			text := status.Convert(err).Message()
			for part, flag := range limitFlags {
				if i := strings.Index(text, part); i >= 0 && strings.Contains(text, " violated") {
					return abortError{fmt.Errorf("%w %s (%s): ask for a shorter range or fewer series, or raise its %s", ErrLimit, e.address, text[i:], flag)}
				}
			}
			size := 0
			if m := messageTooLarge.FindStringSubmatch(text); m != nil {
				size, _ = strconv.Atoi(m[1])
			}
			if size <= r.maxBytes || size > math.MaxInt32 {
				return err
			}
			r.maxBytes = size + size/4
			if err := r.Charge(messageCopies*int64(r.maxBytes) - reserved); err != nil {
				return abortError{fmt.Errorf("the Store Gateway %s sends a message of %d MiB: %w", e.address, size>>20, err)}
			}
			reserved = messageCopies * int64(r.maxBytes)
		}
	})
}
