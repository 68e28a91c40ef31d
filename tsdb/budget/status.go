package budget

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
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
	if own, ok := errors.AsType[memoryStatusError](err); ok {
		return own
	}
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	if errors.Is(err, ErrMemory) || errors.Is(err, ErrGateFull) {
		return memoryStatus(fmt.Errorf("%s: %w", act, err))
	}
	return status.Errorf(codes.Internal, "%s: %v", act, err)
}

// memoryStatus returns a ResourceExhausted error, with a RetryInfo detail if err is ErrBusy.
func memoryStatus(err error) error {
	s := status.New(codes.ResourceExhausted, err.Error())
	if errors.Is(err, ErrBusy) {
		s, _ = s.WithDetails(&errdetails.RetryInfo{}) // encoding an empty message cannot fail
	}
	return memoryStatusError{status: s, cause: err}
}

// memoryStatusError is a gRPC error that keeps its cause for a caller in the same process.
type memoryStatusError struct {
	status *status.Status
	cause  error
}

func (e memoryStatusError) Error() string              { return e.status.Err().Error() }
func (e memoryStatusError) GRPCStatus() *status.Status { return e.status }

// MemoryErrorOf returns the ErrMemory behind a ResourceExhausted error. Only an error of this process has details.
func MemoryErrorOf(err error) error {
	if own, ok := errors.AsType[memoryStatusError](err); ok && errors.Is(own.cause, ErrMemory) {
		return own.cause
	}
	return ErrMemory
}

// IsBusyStatus reports whether a gRPC error means that the read failed with ErrBusy.
func IsBusyStatus(err error) bool {
	s := status.Convert(err)
	return s.Code() == codes.ResourceExhausted && len(s.Details()) > 0
}
