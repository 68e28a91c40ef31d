package admin

import (
	"net/http"
	"time"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Event is an audit record of a control state change: what changed, who changed it, and when.
type Event struct {
	Revision uint64 `json:"revision"`
	Time     string `json:"time"`
	Actor    string `json:"actor"`
	Source   string `json:"source,omitempty"`
	Action   string `json:"action"`
	Object   string `json:"object"`
	Detail   string `json:"detail"`
	// Changes are the fields that changed, without secrets.
	Changes []fieldChange `json:"changes"`
}

type fieldChange struct {
	Field  string `json:"field"`
	Before string `json:"before"` // previous value; empty if the field was unset
	After  string `json:"after"`
}

// events lists the audit events, oldest first. The `since` parameter, an RFC 3339 time
// or a duration before now, excludes earlier events.
func (a *clusterAPI) events(r *http.Request, st *state.State) (object, error) {
	since, err := sinceOf(r.URL.Query().Get("since"), time.Now())
	if err != nil {
		return object{}, err
	}
	list := []Event{}
	for _, e := range st.Events(0) {
		if e.GetTimeMs() < since {
			continue
		}
		list = append(list, eventOf(e))
	}
	return object{body: map[string]any{"events": list}}, nil
}

func eventOf(e *clusterpb.Event) Event {
	o := Event{
		Revision: e.GetRevision(), Time: timeText(e.GetTimeMs()), Actor: e.GetActor(), Source: e.GetSource(),
		Action: e.GetAction(), Object: e.GetObject(), Detail: e.GetDetail(), Changes: []fieldChange{},
	}
	for _, c := range e.GetChanges() {
		o.Changes = append(o.Changes, fieldChange{c.GetField(), c.GetBefore(), c.GetAfter()})
	}
	return o
}

// sinceOf parses the parameter `since` into Unix milliseconds.
func sinceOf(text string, now time.Time) (int64, error) {
	if text == "" {
		return 0, nil
	}
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t.UnixMilli(), nil
	}
	d, err := usertext.Duration(text)
	if err != nil || d < 0 {
		return 0, bad("since", "since %q: want a duration such as 24h, or a time such as 2026-01-02T15:04:05Z", text)
	}
	return now.Add(-d).UnixMilli(), nil
}
