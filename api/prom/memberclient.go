package prom

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// Dial returns the connection to a member's door.
type Dial func(ctx context.Context, node string) (*grpc.ClientConn, error)

// errSilent is the error of a member that did not answer in time.
var errSilent = errors.New("no answer in time")

// maxResponse bounds a response: one batch, and the last series in it.
const maxResponse = 64 << 20

// hungPenalty is how long a member that hung is given less time.
const hungPenalty = 30 * time.Second

// memberClient reads the members' stores: this node's own directly, and the others' over gRPC.
type memberClient struct {
	self    string
	local   *Reader
	dial    Dial
	timeout time.Duration
	now     func() time.Time

	mu     sync.Mutex
	silent map[string]time.Time // when a member last failed to answer in time
}

// timeoutFor is how long a member may take to respond at all. A member that hung a moment ago
// gets a tenth, so that it does not slow down every query.
func (m *memberClient) timeoutFor(node string) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t, ok := m.silent[node]; ok && m.now().Sub(t) < hungPenalty {
		return max(m.timeout/10, time.Millisecond)
	}
	return m.timeout
}

// recordOutcome records whether a member hangs. A member that responded does not, however long
// the read took.
func (m *memberClient) recordOutcome(node string, alive bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err == nil || alive:
		delete(m.silent, node)
	case errors.Is(err, errSilent):
		if m.silent == nil {
			m.silent = map[string]time.Time{}
		}
		m.silent[node] = m.now()
	}
}

// selectSeries calls take with each response of another node's store, in order. An error means
// that the answer is incomplete.
func (m *memberClient) selectSeries(ctx context.Context, node string, req *peerpb.SelectRequest, take func(*selectResponse) error) error {
	if len(req.Known) > 0 && m.timeoutFor(node) < m.timeout { // it has no time to receive them
		req = proto.CloneOf(req)
		req.Known = nil
	}
	return call(ctx, m, node, peerpb.Read_Select_FullMethodName, req, take)
}

// askExemplars calls take with each response of a node's store, in order. An error means that
// the answer is incomplete.
func (m *memberClient) askExemplars(ctx context.Context, node string, req *peerpb.ExemplarsRequest, take func(*peerpb.ExemplarsResponse) error) error {
	if node == m.self {
		return m.local.readExemplars(ctx, req, take)
	}
	return call(ctx, m, node, peerpb.Read_Exemplars_FullMethodName, req, take)
}

// askLabels asks for label names, or for the values of the label in the request.
func (m *memberClient) askLabels(ctx context.Context, node string, req *peerpb.LabelsRequest) (out *peerpb.LabelsResponse, err error) {
	if node == m.self {
		return m.local.labels(ctx, req)
	}
	method := peerpb.Read_LabelValues_FullMethodName
	if req.Name == "" {
		method = peerpb.Read_LabelNames_FullMethodName
	}
	err = call(ctx, m, node, method, req, func(resp *peerpb.LabelsResponse) error { out = resp; return nil })
	return out, err
}

// askMetadata asks for what a node knows of metric families.
func (m *memberClient) askMetadata(ctx context.Context, node string, req *peerpb.MetadataRequest) (out *peerpb.MetadataResponse, err error) {
	if node == m.self {
		return m.local.Metadata(ctx, req)
	}
	err = call(ctx, m, node, peerpb.Read_Metadata_FullMethodName, req, func(resp *peerpb.MetadataResponse) error { out = resp; return nil })
	return out, err
}

// sendingTime is how long the fingerprints in a request take on a slow link. A member answers when it has them all.
func sendingTime(req any) time.Duration {
	const bytesPerSecond = 1 << 20
	selection, _ := req.(*peerpb.SelectRequest)
	return time.Duration(len(selection.GetKnown())) * time.Second / bytesPerSecond
}

// call sends a request to a node and calls take with each response, in order. take may leave memory for
// the next selectResponse in the one that it gets. The call is cancelled if the node is silent for too long.
func call[T any](ctx context.Context, m *memberClient, node, method string, req any, take func(*T) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(m.timeoutFor(node)+sendingTime(req), func() { cancel(errSilent) })
	defer silence.Stop()
	alive, err := receive(ctx, m, node, method, req, silence, take)
	if err != nil && errors.Is(context.Cause(ctx), errSilent) {
		err = errSilent
	}
	m.recordOutcome(node, alive, err)
	if err != nil {
		return fmt.Errorf("read from %s: %w", node, err)
	}
	return nil
}

// receive runs a call as a stream, also one with a single response: the generated client would
// not report the header that arrives before it. Members send that header when they have received
// the request, and alive is true then; those of early releases send it with the first response.
// The timer stands still while take works.
func receive[T any](ctx context.Context, m *memberClient, node, method string, req any, silence *time.Timer, take func(*T) error) (alive bool, err error) {
	conn, err := m.dial(ctx, node)
	if err != nil {
		return false, err
	}
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method, receiving...)
	if err != nil {
		return false, err
	}
	if err := errors.Join(stream.SendMsg(req), stream.CloseSend()); err != nil {
		return false, err
	}
	if head, _ := stream.Header(); head != nil { // RecvMsg returns the same error
		alive = true
		silence.Reset(m.timeout)
	}
	for resp := new(T); ; {
		if err := stream.RecvMsg(resp); errors.Is(err, io.EOF) {
			return alive, nil
		} else if err != nil {
			return alive, err
		}
		silence.Stop()
		if err := take(resp); err != nil {
			return alive, err
		}
		silence.Reset(m.timeout)
		if _, reused := any(resp).(*selectResponse); !reused {
			resp = new(T)
		}
	}
}
