package budget

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// StatusError converts the error of a read that failed during the action act to a gRPC error. The
// code is the context's if the caller ended the call, ResourceExhausted if the read ran out of
// memory or the queue was full, and otherwise Internal.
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
