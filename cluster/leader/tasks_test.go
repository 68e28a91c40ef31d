package leader

import (
	"context"
	"strings"
	"testing"
)

func TestLeadershipLostAndGainedAtOnceBeginsAnew(t *testing.T) {
	leads := make(chan bool)
	ctx, cancel := context.WithCancel(t.Context())
	var story []string
	done := make(chan struct{})
	go func() {
		defer close(done)
		whileLeading(ctx, leads, func(context.Context) func() {
			story = append(story, "begin")
			return func() { story = append(story, "stop") }
		})
	}()
	for _, word := range []bool{false, true, true, false, false, true} {
		leads <- word
	}
	cancel()
	<-done
	if got, want := strings.Join(story, " "), "begin stop begin stop begin stop"; got != want {
		t.Errorf("%s; want %s", got, want)
	}
}
