package coverage

import (
	"slices"
)

// UploadFaults is like Faults, but returns the parts whose samples may never reach the bucket. A store that
// uploaded all its blocks before it left counts as complete.
func (v View) UploadFaults(s Source) []Part {
	parts := v.Faults(s)
	for i, p := range parts {
		if p.Verdict == PowerCut {
			continue
		}
		parts[i].Verdict = p.verdict(func(r Replica) Level {
			if store := v.State.Store(r.Store); store.GetInBucket() && store.GetLost() == 0 && v.State.Holder(r.Store) == nil {
				return Whole
			}
			return r.Level
		})
		if parts[i].Verdict == Unavailable {
			parts[i].Verdict = p.Verdict
		}
	}
	return slices.DeleteFunc(parts, func(p Part) bool { return p.Verdict == Complete })
}
