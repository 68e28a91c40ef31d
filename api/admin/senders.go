package admin

import (
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
)

// Refusals lists a tenant's refused writes in the last hour, newest first.
type Refusals struct {
	Refusals []Refusal `json:"refusals"`
	Missing  []string  `json:"missing"` // members that did not respond
}

// Refusal aggregates the writes that one node refused from one sender, for one reason, within ten
// minutes.
type Refusal struct {
	Time    time.Time `json:"time"` // time of the most recently refused sample
	Node    string    `json:"node"`
	Reason  string    `json:"reason"`
	Samples int       `json:"samples"` // number of refused samples; 0 if entire requests were refused before being read
	Series  string    `json:"series"`  // one of the refused series, truncated
	Detail  string    `json:"detail"`  // the problem and the suggested fix
	From    string    `json:"from"`
	// Split is true if the series may belong to another tenant, according to split_tenant_label.
	Split bool `json:"split,omitempty"`
}

// Senders lists the clients that have written in the last hour, highest sample rate first.
type Senders struct {
	Senders []Sender `json:"senders"`
	Total   int      `json:"total"`
	Missing []string `json:"missing"` // members that did not respond
	clusterstatus.SenderGroups
}

// Sender is a client that writes for a tenant, identified by its address and its self-reported
// name.
type Sender struct {
	Tenant           string    `json:"tenant"`
	From             string    `json:"from"`
	Client           string    `json:"client"`
	Protocol         string    `json:"protocol"`
	Nodes            []string  `json:"nodes"` // nodes that the sender writes to
	SamplesPerSecond float64   `json:"samples_per_second"`
	Refused          int64     `json:"refused"` // samples refused permanently in the last hour
	Last             time.Time `json:"last"`    // time of the sender's latest request
}
