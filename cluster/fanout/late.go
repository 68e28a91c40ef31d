package fanout

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// lateTime is how long a member's response is still awaited after the report was returned without
// it. After that, the member is contacted again.
const lateTime = 5 * time.Minute

var errLate = errors.New("member has not responded to an earlier report request yet")

// absences tracks the members that do not respond to one kind of report.
type absences struct {
	mu sync.Mutex
	// late has a channel for each member whose response is overdue but still awaited. The
	// channel is closed when the request finishes.
	late map[string]<-chan struct{}
	// missing lists the members that did not respond to the last DoTogether call.
	missing []string
}

// isLate reports whether a response from the member is still awaited.
func (a *absences) isLate(node string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pruneFinished()
	return a.late[node] != nil
}

// await marks the member's response as overdue until the done channel is closed. It returns false
// if a response from the member is already overdue, because one outstanding request is enough to
// detect its recovery.
func (a *absences) await(node string, done <-chan struct{}) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pruneFinished()
	if a.late[node] != nil {
		return false
	}
	if a.late == nil {
		a.late = map[string]<-chan struct{}{}
	}
	a.late[node] = done
	return true
}

func (a *absences) pruneFinished() {
	maps.DeleteFunc(a.late, func(_ string, answered <-chan struct{}) bool {
		select {
		case <-answered:
			return true
		default:
			return false
		}
	})
}

// expect returns the live members that responded to the last DoTogether call.
func (a *absences) expect(live []string) []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(live, func(name string) bool { return slices.Contains(a.missing, name) })
}

// setMissing records which of the selected members did not respond.
func (a *absences) setMissing(names []string, selected func(node string) bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.missing = append(slices.DeleteFunc(a.missing, selected), names...)
}

// doInTime requests a report from a member. A hung member delays only one report: its response is
// awaited in the background, and no further request is sent until it arrives.
func (q Call[Q, A]) doInTime(ctx context.Context, node string, query Q) (none A, err error) {
	if node == q.group.cfg.Self {
		return q.Do(ctx, node, query)
	}
	if q.absences.isLate(node) {
		return none, errLate
	}
	asking, cancel := context.WithTimeout(context.WithoutCancel(ctx), q.timeout+lateTime)
	defer context.AfterFunc(ctx, cancel)()
	var answer A
	var failed error
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		defer cancel()
		answer, failed = q.do(asking, node, query)
	}()
	waiting, stop := context.WithTimeout(ctx, q.timeout)
	defer stop()
	select {
	case <-answered:
		return answer, failed
	case <-waiting.Done():
		if ctx.Err() != nil || !q.absences.await(node, answered) {
			cancel()
		}
		return none, waiting.Err()
	}
}

// DoTogether is like DoAll, for reports in which each member's part depends on which other
// members respond. The query callback builds the request from the members that are expected to
// respond, based on the previous call. If a different set responds, the request is repeated once.
func (q Call[Q, A]) DoTogether(ctx context.Context, query func(answering []string) Q) (answers []Response[A], missing []string) {
	return q.DoSomeTogether(ctx, query, func(string) bool { return true })
}

// DoSomeTogether is like DoTogether, but asks only the members that the selected callback accepts.
func (q Call[Q, A]) DoSomeTogether(ctx context.Context, query func(answering []string) Q, selected func(node string) bool) (answers []Response[A], missing []string) {
	for range 2 {
		live, _ := q.group.Live()
		expected := slices.DeleteFunc(q.absences.expect(live), func(node string) bool { return !selected(node) })
		answers, missing = q.DoSome(ctx, query(expected), selected)
		if ctx.Err() != nil { // the caller canceled, so do not record the members that did not respond as missing
			break
		}
		q.absences.setMissing(missing, selected)
		if slices.EqualFunc(answers, expected, func(a Response[A], name string) bool { return a.Node == name }) {
			break
		}
	}
	return answers, missing
}
