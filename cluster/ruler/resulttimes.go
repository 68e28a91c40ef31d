package ruler

// ResultTimes returns a function that reports whether the group's results can have a timestamp.
func (d Definition) ResultTimes() func(ms int64) bool {
	g := &group{Definition: d}
	first := g.stepAt(g.asPrometheus().EvalTimestamp(0)).sampleTime.UnixMilli()
	return func(ms int64) bool { return (ms-first)%d.Interval().Milliseconds() == 0 }
}
