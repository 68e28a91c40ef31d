package clusterstatus

import (
	"fmt"
	"strings"
)

// Differences lists the samples in a time range that some replicas have and others are missing.
type Differences struct {
	Differences []Difference `json:"differences"`
	// Incomplete lists, per node, the reasons why the comparison is incomplete.
	Incomplete []string `json:"incomplete"`
}

// Difference is a range of whole minutes in which a node is missing samples of a tenant.
type Difference struct {
	Node   string `json:"node"`
	Tenant string `json:"tenant"`
	From   string `json:"from"`
	To     string `json:"to"`
	// Samples is a lower bound on the number of missing samples. 0 means that some sample values
	// differ instead.
	Samples uint64   `json:"samples"`
	Others  []string `json:"others"` // nodes that have the missing samples
	// Series is a series whose values differ. NoMajority is true if a repair cannot decide between them.
	Series     string `json:"series,omitempty"`
	NoMajority bool   `json:"no_majority,omitempty"`
}

func (d Difference) String() string {
	others := strings.Join(d.Others, " and ")
	if d.Series != "" {
		result := "the majority's value replaces the others"
		if d.NoMajority {
			result = "no value has a majority, so queries of it get a warning"
		}
		return fmt.Sprintf("%s and %s have different values of tenant %s from %s to %s, such as in %s: %s", d.Node, others, d.Tenant, d.From, d.To, d.Series, result)
	}
	if d.Samples == 0 {
		return fmt.Sprintf("%s and %s have different samples of tenant %s from %s to %s", d.Node, others, d.Tenant, d.From, d.To)
	}
	return fmt.Sprintf("%s is missing samples of tenant %s from %s to %s: at least %d, which are on %s", d.Node, d.Tenant, d.From, d.To, d.Samples, others)
}

// AddSamples adds the result of comparing the replicas' samples to the output of `muster cluster
// verify`, as the check named "samples".
func (v *Verification) AddSamples(since string, d Differences) {
	const most = 10
	found := append([]string{}, d.Incomplete...)
	for _, one := range d.Differences[:min(len(d.Differences), most)] {
		found = append(found, one.String())
	}
	if more := len(d.Differences) - most; more > 0 {
		found = append(found, fmt.Sprintf("and %d more: see -o json", more))
	}
	next := "nodes fetch missing samples automatically: repeat this in a few minutes, and check their logs if samples are still missing"
	if len(d.Differences) == 0 {
		next = "start the nodes that are not responding, and repeat this"
	}
	c := result("samples", "equal on all replicas since "+since, found, next)
	v.Checks, v.Healthy, v.Differences = append(v.Checks, c.withAlarms(nil)), v.Healthy && c.OK, d.Differences
}
