package pace

import "context"

type progressKey struct{}

// WithProgress returns a context under which long-running work calls report after each small step. A timeout
// can then tell a large task from a hung disk or connection. The function must be cheap.
func WithProgress(ctx context.Context, report func()) context.Context {
	return context.WithValue(ctx, progressKey{}, report)
}

// Progress calls the context's function from WithProgress, if it has one.
func Progress(ctx context.Context) {
	if report, ok := ctx.Value(progressKey{}).(func()); ok {
		report()
	}
}

// Step reports progress and calls Wait.
func (t *Throttle) Step(ctx context.Context) {
	Progress(ctx)
	t.Wait()
}
