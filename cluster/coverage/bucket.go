package coverage

import (
	"slices"
)

// UploadFaults is like Faults, but returns the parts whose samples may never reach the bucket. A store that
// uploaded all its blocks before it left counts as complete, unless it is known to have lost samples.
func (v View) UploadFaults(s Source) []Part {
	parts := v.Faults(s)
	for i, p := range parts {
		if p.Verdict == PowerCut || len(p.Stores(Salvaged)) > 0 {
			continue
		}
		for k, r := range p.Replicas {
			if store := v.State.Store(r.Store); r.Level != Waived && store.GetInBucket() && store.GetLost() == 0 && v.State.Holder(r.Store) == nil {
				p.Replicas[k].Level = Whole
			}
		}
		if verdict := p.verdict(func(r Replica) Level { return r.Level }); verdict != Unavailable {
			parts[i].Verdict = verdict
		}
	}
	return slices.DeleteFunc(parts, func(p Part) bool { return p.Verdict == Complete || v.survivedPowerCuts(p) })
}
