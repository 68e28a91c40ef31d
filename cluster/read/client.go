package read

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
	"github.com/muster-metrics/muster/tsdb/budget"
)

// Dial returns a connection to a member's cluster port.
type Dial func(ctx context.Context, node string) (*grpc.ClientConn, error)

// errMemberTimeout is returned when a member does not respond in time.
var errMemberTimeout = errors.New("no answer in time")

// maxResponse is the maximum size of one response message. It must fit a full batch plus the last
// series added to it.
const maxResponse = 64 << 20

// hungPenalty is how long a member gets a reduced timeout after it has timed out.
const hungPenalty = 30 * time.Second

// Client reads from the members' stores: directly for this node, and over gRPC for all
// others.
type Client struct {
	Self    string
	Local   *Reader
	Dial    Dial
	Timeout time.Duration
	Now     func() time.Time

	mu          sync.Mutex
	lastTimeout map[string]time.Time // time of each member's last timeout
}

// TimeoutFor returns how long to wait for a member's first response. A member that timed out
// recently gets a tenth of the normal timeout, so that it does not slow down every query.
func (m *Client) TimeoutFor(node string) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t, ok := m.lastTimeout[node]; ok && m.Now().Sub(t) < hungPenalty {
		return max(m.Timeout/10, time.Millisecond)
	}
	return m.Timeout
}

// recordOutcome records whether a member is hung. A member that responded at all is not considered
// hung, however long the read took.
func (m *Client) recordOutcome(node string, alive bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err == nil || alive:
		delete(m.lastTimeout, node)
	case errors.Is(err, errMemberTimeout):
		if m.lastTimeout == nil {
			m.lastTimeout = map[string]time.Time{}
		}
		m.lastTimeout[node] = m.Now()
	}
}

// SelectSeries runs a select on a node and calls handle for each response, in order. An error
// means that the result is incomplete.
func (m *Client) SelectSeries(ctx context.Context, node string, req *peerpb.SelectRequest, handle func(*EncodedResponse) error) error {
	if node == m.Self {
		return m.selectLocal(ctx, req, handle)
	}
	if len(req.Known) > 0 && m.TimeoutFor(node) < m.Timeout { // a member that timed out recently gets a shorter timeout, which leaves no time to transfer the fingerprints, so omit them
		req = proto.CloneOf(req)
		req.Known = nil
	}
	return call(ctx, m, node, peerpb.Read_Select_FullMethodName, req, handle)
}

func (m *Client) selectLocal(ctx context.Context, req *peerpb.SelectRequest, handle func(*EncodedResponse) error) error {
	return m.Local.read(ctx, req, func(resp *peerpb.SelectResponse) error {
		encoded, err := resp.MarshalVT()
		if err != nil {
			return err
		}
		return handle((*EncodedResponse)(&encoded))
	})
}

// FetchExemplars requests exemplars from a node and calls handle for each response, in order. An
// error means that the result is incomplete. A read of this node charges the query's account.
func (m *Client) FetchExemplars(ctx context.Context, node string, req *peerpb.ExemplarsRequest, account *budget.Account, handle func(*peerpb.ExemplarsResponse) error) error {
	if node == m.Self {
		return m.Local.readExemplars(ctx, req, account.Part(), handle)
	}
	return call(ctx, m, node, peerpb.Read_Exemplars_FullMethodName, req, handle)
}

// FetchLabels requests label names from a node, or the values of the label named in the request. A
// read of this node charges the query's account.
func (m *Client) FetchLabels(ctx context.Context, node string, req *peerpb.LabelsRequest, account *budget.Account) (out *peerpb.LabelsResponse, err error) {
	if node == m.Self {
		return m.Local.labels(ctx, req, account.Part())
	}
	method := peerpb.Read_LabelValues_FullMethodName
	if req.Name == "" {
		method = peerpb.Read_LabelNames_FullMethodName
	}
	err = call(ctx, m, node, method, req, func(resp *peerpb.LabelsResponse) error { out = resp; return nil })
	return out, err
}

// FetchMetadata requests metric metadata from a node.
func (m *Client) FetchMetadata(ctx context.Context, node string, req *peerpb.MetadataRequest) (out *peerpb.MetadataResponse, err error) {
	if node == m.Self {
		return m.Local.Metadata(ctx, req)
	}
	err = call(ctx, m, node, peerpb.Read_Metadata_FullMethodName, req, func(resp *peerpb.MetadataResponse) error { out = resp; return nil })
	return out, err
}

// sendingTime returns how long the chunk fingerprints and the verdicts in a request take to transfer over a
// slow link. A member responds only after it has received the entire request.
func sendingTime(req any) time.Duration {
	const bytesPerSecond = 1 << 20
	selection, _ := req.(*peerpb.SelectRequest)
	fold, _ := req.(*peerpb.FoldRequest)
	return time.Duration(len(selection.GetKnown())+len(fold.GetKnown())+len(fold.GetVerdicts())) * time.Second / bytesPerSecond
}

// call sends a request to a node and calls handle for each response, in order. A EncodedResponse is
// reused for the next message, so handle may swap in another buffer. The call is canceled if the
// node sends nothing for too long.
func call[T any](ctx context.Context, m *Client, node, method string, req any, handle func(*T) error) error {
	return converse(ctx, m, node, method, req, func(resp *T) (any, error) { return nil, handle(resp) })
}

// converse is like call, but sends the further request that handle returns, unless that is nil.
func converse[T any](ctx context.Context, m *Client, node, method string, req any, handle func(*T) (reply any, _ error)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(m.TimeoutFor(node)+sendingTime(req), func() { cancel(errMemberTimeout) })
	defer timer.Stop()
	defer cancelIfSlow(ctx, node, cancel)()
	alive, err := receive(ctx, m, node, method, req, timer, handle)
	if cause := context.Cause(ctx); err != nil && (errors.Is(cause, errMemberTimeout) || errors.Is(cause, ErrSkipped)) {
		err = cause
	}
	m.recordOutcome(node, alive, err)
	if err != nil {
		return fmt.Errorf("read from %s: %w", node, err)
	}
	return nil
}

// receive runs a gRPC call as a stream, even if it has a single response, because the generated unary
// client would not expose the header before the response. It returns true if the header arrived, which
// shows that the member is alive. Members send the header as soon as they have received the request.
// The timeout is paused while the handle callback runs.
func receive[T any](ctx context.Context, m *Client, node, method string, req any, timer *time.Timer, handle func(*T) (reply any, _ error)) (alive bool, err error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	conn, err := m.Dial(ctx, node)
	if err != nil {
		return false, err
	}
	kind := grpc.StreamDesc{ServerStreams: true, ClientStreams: method == peerpb.Read_Fold_FullMethodName}
	stream, err := conn.NewStream(ctx, &kind, method, callOptions...)
	if err != nil {
		return false, err
	}
	if err := stream.SendMsg(req); err != nil && !errors.Is(err, io.EOF) { // after EOF, RecvMsg returns the cause
		return false, err
	}
	if head, _ := stream.Header(); head != nil { // ignore the error here, because RecvMsg returns it too
		alive = true
		timer.Reset(m.Timeout)
	}
	for resp := new(T); ; {
		if err := stream.RecvMsg(resp); errors.Is(err, io.EOF) {
			return alive, nil
		} else if err != nil {
			return alive, err
		}
		timer.Stop()
		reply, err := handle(resp)
		if err != nil {
			return alive, err
		}
		timer.Reset(m.Timeout + sendingTime(reply))
		if reply != nil {
			if err := stream.SendMsg(reply); err != nil && !errors.Is(err, io.EOF) {
				return alive, err
			}
		}
		if _, reused := any(resp).(*EncodedResponse); !reused {
			resp = new(T)
		}
	}
}
