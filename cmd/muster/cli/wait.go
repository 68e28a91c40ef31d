package cli

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// progressInterval is the interval at which a command polls a long-running cluster operation.
	progressInterval = 500 * time.Millisecond
	// pollTimeout is the timeout of a single progress request.
	pollTimeout = 30 * time.Second
	// maxOutage is how long a waiting command tolerates an unreachable server. It is longer than a
	// restart takes.
	maxOutage = 2 * time.Minute
)

// progress is the state of an operation that the cluster runs in the background.
type progress struct {
	text string // progress message, printed whenever it changes
	done bool   // whether to stop waiting and return the poll's error, if any
}

// wait polls until an operation is done and prints its progress. It keeps polling while there is no
// leader or the server restarts. The limit argument is the maximum time to wait; 0 means no limit.
// The `unfinished` callback builds the error to return if the wait ends before the operation does.
func (s stdio) wait(ctx context.Context, limit time.Duration, poll func(context.Context) (progress, error), unfinished func(last string) *failure) error {
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	last, lastResponse := "just started", time.Now()
	for {
		pollCtx, cancel := context.WithTimeout(ctx, pollTimeout)
		now, err := poll(pollCtx)
		cancel()
		var f *failure
		if err == nil || errors.As(err, &f) && f.status != 0 {
			lastResponse = time.Now()
		}
		switch {
		case ctx.Err() != nil: // the select below handles cancellation
		case now.done:
			return err
		case err != nil && (!isTransient(err) || time.Since(lastResponse) > maxOutage):
			return err
		case err != nil:
			now.text = err.Error()
		}
		if now.text != "" && now.text != last && ctx.Err() == nil {
			last = now.text
			s.notef("%s\n", last)
		}
		select {
		case <-time.After(progressInterval):
		case <-ctx.Done():
			f := unfinished(last)
			f.Code, f.cause = exitFailed, ctx.Err()
			if errors.Is(f.cause, context.Canceled) {
				f.Text = "interrupted; " + f.Text
			}
			return f
		}
	}
}

// stillRunning builds the error for a command that stops waiting before an operation has finished.
// The `work` argument describes the operation, and `command` is the subcommand that starts, resumes
// or cancels it.
func stillRunning(work, command string) func(last string) *failure {
	return func(last string) *failure {
		return &failure{
			Text: fmt.Sprintf("%s continues in the background: %s", work, last),
			Next: fmt.Sprintf("`muster %s` resumes waiting; add --cancel to stop the operation", command),
		}
	}
}
