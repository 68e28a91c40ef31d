package admin

import (
	"net/http"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// rebalance makes the leader move a ring's slots to match its nodes, weights and zones.
// `?cancel=true` leaves the slots where they are. It responds once the command is committed. A dry
// run responds with a preview of the slot moves.
func (a *ringAPI) rebalance(w http.ResponseWriter, r *http.Request) {
	cancel, err := boolParameter(r, "cancel")
	var dry bool
	if err == nil {
		dry, err = isDryRun(r)
	}
	ask := func(*http.Request) (change, error) { return rebalanceChange(r.PathValue("name"), cancel), err }
	if err != nil || !dry || cancel {
		a.change(ask).ServeHTTP(w, r)
		return
	}
	c, _ := ask(r)
	if err := a.checkRefusal(r, c); err != nil {
		a.fail(w, r, err)
		return
	}
	a.read(a.plan).ServeHTTP(w, r)
}

func rebalanceChange(name string, cancel bool) change {
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_RebalanceRing{
			RebalanceRing: &clusterpb.RebalanceRing{Name: name, Cancel: cancel},
		}},
		current: showRing(name),
	}
}

// checkRefusal performs a dry run of a change and returns its refusal, or nil if the change would
// be accepted.
func (a *ringAPI) checkRefusal(r *http.Request, c change) error {
	if err := setCallerAndVersion(r, c.command); err != nil {
		return err
	}
	answer, err := a.rehearse(r.Context(), c.command)
	if err != nil {
		return err
	}
	if answer.GetRefusal() != nil {
		return a.refused(answer.GetRefusal(), c)
	}
	return nil
}
