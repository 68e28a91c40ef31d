package admin

import (
	"context"
	"net/http"
	"strconv"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
)

// object is the response body for a single object or a list.
type object struct {
	body    any
	version uint64 // object version, sent as the ETag unless 0
}

// read returns the handler for a request that only reads the control state. The read is
// linearizable unless `?consistency=local` selects this node's local state.
func (a *api) read(show func(*http.Request, *state.State) (object, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		st, err := a.stateFor(r)
		if err != nil {
			a.fail(w, r, err)
			return
		}
		o, err := show(r, st)
		if err != nil {
			a.fail(w, r, err)
			return
		}
		a.stamp(w, r, st)
		if o.version != 0 {
			w.Header().Set("ETag", etag(o.version))
		}
		send(w, http.StatusOK, o.body)
	})
}

// stateFor returns the control state at the consistency level that the request specifies.
func (a *api) stateFor(r *http.Request) (*state.State, error) {
	local, err := isLocal(r)
	if err != nil {
		return nil, err
	}
	if !local {
		ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ReadTimeout)
		defer cancel()
		if _, err := a.node.Barrier(ctx); err != nil {
			return nil, err
		}
	}
	st := a.node.State()
	if st.Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	return st, nil
}

func isLocal(r *http.Request) (bool, error) {
	switch c := r.URL.Query().Get("consistency"); c {
	case "", "linearizable":
		return false, nil
	case "local":
		return true, nil
	default:
		return false, bad("consistency", "consistency %q: want linearizable or local", c)
	}
}

// stamp sets the headers that indicate how stale the response may be: its revision and, for a local
// read, the milliseconds since the last contact with the leader (-1 if there was none since
// startup).
func (a *api) stamp(w http.ResponseWriter, r *http.Request, st *state.State) {
	w.Header().Set("Muster-Revision", strconv.FormatUint(st.Revision(), 10))
	if local, _ := isLocal(r); local {
		w.Header().Set("Muster-Last-Contact", strconv.FormatInt(a.lastContact(), 10))
	}
}

// lastContact returns the milliseconds since this node's last contact with the leader, or -1 if
// there was none since startup.
func (a *api) lastContact() int64 { return health.Of(a.node.Health(), a.cfg.Name).GetLastContactMs() }

// listOf returns a response body that lists objects under the JSON field name.
func listOf[T any](name string, all []T, show func(T) object) (object, error) {
	list := []any{}
	for _, one := range all {
		list = append(list, show(one).body)
	}
	return object{body: map[string]any{name: list}}, nil
}
