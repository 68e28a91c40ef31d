package clusterstatus

import (
	"strings"
	"testing"
)

func TestTheCheckOfSamplesNamesDifferences(t *testing.T) {
	one := Difference{Node: "n3", Tenant: "a", From: "10:00", To: "10:01", Samples: 1, Others: []string{"n1", "n2"}}
	v := Verification{Healthy: true}
	v.AddSamples("9:00", Differences{})
	if !v.Healthy || !v.Checks[0].OK {
		t.Errorf("equal replicas: %+v", v)
	}
	v.AddSamples("9:00", Differences{Differences: []Difference{one}})
	if c := v.Checks[1]; v.Healthy || c.OK || c.Next == "" || !strings.Contains(c.Detail, "n3 is missing samples of tenant a from 10:00 to 10:01: at least 1, which are on n1 and n2") {
		t.Errorf("a sample is missing: %+v", v)
	}
	v = Verification{Healthy: true}
	v.AddSamples("9:00", Differences{Incomplete: []string{"n2 did not answer"}})
	if v.Healthy {
		t.Errorf("not all was compared: %+v", v)
	}
}
