package scenarios

import (
	"fmt"
	"math"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

// tenant is the model state of a tenant between two operations. A value of 0 means that the tenant
// does not exist. A version of 0 with a non-zero value means that no response has revealed the
// version.
type tenant struct {
	value   int64
	version uint64
	seen    uint64 // newest revision in any response about this tenant
}

func (t tenant) meets(e Expectation) bool {
	return e.Any || t.value == e.Value && (t.version == e.Version || t.version == 0)
}

// step reports whether the operation's outcome is possible in state t, and returns the next state.
func (t tenant) step(op Op) (bool, tenant) {
	if op.Kind == Read {
		if op.Revision != 0 && op.Revision < t.seen { // An earlier response already showed a newer state.
			return false, t
		}
		isVersion := t.version == op.Version || t.version == 0 && op.Version > t.seen
		return t.value == op.Value && isVersion, tenant{op.Value, op.Version, max(t.seen, op.Revision)}
	}
	changed, next := op.Revision, tenant{} // A Delete leaves an empty tenant state, and takes effect at the revision in its response.
	if op.Kind == Put {
		changed, next = op.Version, tenant{value: op.Value, version: op.Version}
	}
	next.seen = max(t.seen, changed)
	switch op.Outcome {
	case OK:
		there := op.Kind == Put || t.value != 0
		return there && t.meets(op.Expect) && changed > t.seen, next
	case Conflict:
		return !t.meets(op.Expect), t
	case Missing:
		return t.value == 0, t
	default: // An operation with an unknown outcome is linearized where it took effect, or after all other operations.
		if t.meets(op.Expect) {
			return true, next
		}
		return true, t
	}
}

var model = porcupine.Model{
	Init: func() any { return tenant{} },
	Step: func(state, input, _ any) (bool, any) {
		return state.(tenant).step(input.(Op))
	},
	Equal:             func(a, b any) bool { return a == b },
	DescribeOperation: func(input, _ any) string { return input.(Op).String() },
	DescribeState: func(state any) string {
		t := state.(tenant)
		return fmt.Sprintf("%d@%d", t.value, t.version)
	},
}

// checkLinearizable returns a failure message for each tenant whose API calls are not linearizable.
// If dir is not empty, it writes a visualization of each such history there.
func checkLinearizable(ops []Op, limit time.Duration, dir string) []string {
	byTenant := map[string][]porcupine.Operation{}
	for i, op := range ops {
		end := int64(op.Return)
		if op.Outcome == Unknown {
			if op.Kind == Read {
				continue
			}
			end = math.MaxInt64
		}
		byTenant[op.Tenant] = append(byTenant[op.Tenant], porcupine.Operation{
			ClientId: i, Input: op, Call: int64(op.Call), Output: op, Return: end,
		})
	}
	var found []string
	for name, history := range byTenant {
		result, info := porcupine.CheckOperationsVerbose(model, history, limit)
		switch result {
		case porcupine.Ok:
			continue
		case porcupine.Unknown:
			found = append(found, fmt.Sprintf("tenant %s: checking %d calls timed out after %v", name, len(history), limit))
			continue
		}
		line := fmt.Sprintf("tenant %s: its %d calls are not linearizable", name, len(history))
		if dir != "" {
			file := filepath.Join(dir, "history-"+name+".html")
			if err := porcupine.VisualizePath(model, info, file); err == nil {
				line += ", see " + file
			}
		}
		found = append(found, line)
	}
	return found
}
