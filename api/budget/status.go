package budget

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// StatusError converts the error of a failed read to a gRPC error; act describes the step that
// failed. The code is derived from the context if the caller ended the call, is ResourceExhausted
// if the read ran out of memory or the queue was full, and is otherwise Internal.
func StatusError(ctx context.Context, act string, err error) error {
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	if errors.Is(err, ErrMemory) || errors.Is(err, ErrGateFull) {
		return status.Errorf(codes.ResourceExhausted, "%s: %v", act, err)
	}
	return status.Errorf(codes.Internal, "%s: %v", act, err)
}
