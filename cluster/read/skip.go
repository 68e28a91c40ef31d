package read

import (
	"context"
	"errors"
)

// ErrSkipped means that a read did not wait for a slow member.
var ErrSkipped = errors.New("the member is slow, and was skipped")

// Awaited returns a context that is done as soon as a member is not worth waiting for.
type Awaited func(node string) context.Context

type awaitedKey struct{}

// SkipSlow returns a context whose reads from other members fail with ErrSkipped instead of waiting for a slow
// member. If awaited is nil, they wait.
func SkipSlow(ctx context.Context, awaited Awaited) context.Context {
	return context.WithValue(ctx, awaitedKey{}, awaited)
}

// cancelIfSlow implements SkipSlow for one read. The caller must call stop.
func cancelIfSlow(ctx context.Context, node string, cancel context.CancelCauseFunc) (stop func() bool) {
	member := context.Background()
	if awaited, _ := ctx.Value(awaitedKey{}).(Awaited); awaited != nil {
		member = awaited(node)
	}
	if member.Err() != nil {
		cancel(ErrSkipped)
	}
	return context.AfterFunc(member, func() { cancel(ErrSkipped) })
}
