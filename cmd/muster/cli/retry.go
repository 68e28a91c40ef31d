package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// retryInterval is the delay before a change is retried.
const retryInterval = 500 * time.Millisecond

// retry sends a change until its outcome is known or ctx is done. The cluster applies each request
// ID only once, so the change can safely be resent after a lost response.
func (cl *client) retry(ctx context.Context, r request) ([]byte, error) {
	uncertain := false // whether an earlier attempt may have applied the change
	for {
		var body bytes.Buffer
		err := cl.copy(ctx, r, &body)
		lost := mayHaveApplied(err)
		switch {
		case err == nil, !lost && (!uncertain || !isTransient(err)):
			return body.Bytes(), err
		case lost:
			uncertain = true
		}
		select {
		case <-time.After(retryInterval):
		case <-ctx.Done():
			return nil, unknownOutcome(r.id, err)
		}
	}
}

// mayHaveApplied reports whether the server may have applied the change despite the error.
func mayHaveApplied(err error) bool {
	if err == nil {
		return false
	}
	var f *failure
	if !errors.As(err, &f) {
		return true // the connection broke while reading the response
	}
	return f.sent || f.status != 0 && f.RequestID != ""
}

// isTransient reports whether an error is transient: the server is unreachable or there is no leader.
func isTransient(err error) bool {
	var f *failure
	return !errors.As(err, &f) || f.status == 0 || f.status == http.StatusServiceUnavailable
}

func unknownOutcome(id string, cause error) error {
	f := &failure{
		Code: exitFailed, RequestID: id, cause: cause,
		Text: fmt.Sprintf("unknown outcome: the change may have been applied (%v)", cause),
		Next: fmt.Sprintf("repeat the command with --request-id %s within ten minutes: the change is applied only once, and the response shows its outcome", id),
	}
	if last, ok := errors.AsType[*failure](cause); ok {
		f.Node, f.Since = last.Node, last.Since
	}
	return f
}
