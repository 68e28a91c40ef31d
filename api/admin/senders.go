package admin

import "time"

// Refusals are what senders of a tenant were refused in the last hour, the newest first.
type Refusals struct {
	Refusals []Refusal `json:"refusals"`
	Missing  []string  `json:"missing"` // members that did not answer
}

// Refusal is what one sender was refused by one node for one reason within ten minutes.
type Refusal struct {
	Time    time.Time `json:"time"` // of the newest sample
	Node    string    `json:"node"`
	Reason  string    `json:"reason"`
	Samples int       `json:"samples"` // 0: whole requests were refused unread
	Series  string    `json:"series"`  // the beginning of one of them
	Detail  string    `json:"detail"`  // what was wrong, and what to do
	From    string    `json:"from"`
}

// Senders are who has written in the last hour, those with the highest rates first.
type Senders struct {
	Senders []Sender `json:"senders"`
	Total   int      `json:"total"`
	Missing []string `json:"missing"` // members that did not answer
	SenderGroups
}

// Sender is who writes for a tenant: an address, and what the client there calls itself.
type Sender struct {
	Tenant           string    `json:"tenant"`
	From             string    `json:"from"`
	Client           string    `json:"client"`
	Protocol         string    `json:"protocol"`
	Nodes            []string  `json:"nodes"` // that it writes to
	SamplesPerSecond float64   `json:"samples_per_second"`
	Refused          int64     `json:"refused"` // samples, for good, in the last hour
	Last             time.Time `json:"last"`    // its newest request
}
