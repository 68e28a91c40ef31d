package cli

import (
	"cmp"
	"context"
	"errors"
	"slices"
)

// resumable lists the commands that keep their finished work, so that repeating them continues it.
var resumable = []string{"bucket import", "bucket erase", "rules backfill", "tenant export"}

// explainInterruption replaces the error of a command that a signal has ended, which would describe a fault. It keeps
// the exit code, and the command's own account of a change that may still take effect.
func explainInterruption(ctx context.Context, argv []string, err error) error {
	if err == nil || !errors.Is(ctx.Err(), context.Canceled) || errors.As(err, new(exitError)) {
		return err
	}
	isResumable := slices.Contains(resumable, commandOf(argv))
	if !isResumable && !errors.Is(err, context.Canceled) {
		return err
	}
	f := failureOf(err)
	if isResumable || !errors.As(err, new(*failure)) {
		f.Text = "the command was interrupted"
	}
	if isResumable {
		f.Next = "repeat the command to continue; it keeps the finished work" + f.undo
	}
	f.Next = cmp.Or(f.Next, "repeat the command")
	return f
}
