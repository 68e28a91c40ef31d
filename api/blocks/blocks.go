// Package blocks reports to operators which members have blocks that are not in the bucket yet, and
// why.
//
// A report neither lists the bucket nor reads the disk. Each member responds with its shipper's
// current status and the sizes that its storage measured most recently.
package blocks

import (
	"context"

	"github.com/muster-metrics/muster/cluster/fanout"
)

// Node is one member's report on its own blocks. Times are in RFC 3339 format, or empty if they do
// not apply.
type Node struct {
	Node string `json:"node"`
	// The fields whose names start with Local count the blocks on the member's disk. The fields
	// that start with Uploaded count the subset that is also in the bucket.
	LocalBlocks    int64 `json:"local_blocks"`
	LocalBytes     int64 `json:"local_bytes"`
	Bucket         bool  `json:"bucket"` // whether a bucket is configured
	UploadedBlocks int64 `json:"uploaded_blocks"`
	UploadedBytes  int64 `json:"uploaded_bytes"`
	// NotUploaded is the number of blocks awaiting upload. OldestNotUploaded is the end time of the
	// oldest such block.
	NotUploaded       int64  `json:"not_uploaded"`
	OldestNotUploaded string `json:"oldest_not_uploaded"`
	LastUpload        string `json:"last_upload"`
	// Error is the error from the last bucket operation, and FailingSince is when the errors
	// started.
	Error        string `json:"error"`
	FailingSince string `json:"failing_since"`
}

// Answer holds the members' reports sorted by name, and the names of the members that did not
// respond.
type Answer struct {
	Nodes   []Node   `json:"nodes"`
	Missing []string `json:"missing"`
}

// Reporter collects the block reports of all members.
type Reporter struct {
	question fanout.Call[struct{}, Node]
}

// New returns a Reporter and registers the handler through which other members request this node's
// block report, which the local callback builds.
func New(group *fanout.Group, local func() Node) *Reporter {
	return &Reporter{fanout.Handle(group, "blocks", func(context.Context, struct{}) (Node, error) { return local(), nil })}
}

// Answer collects the block reports of all members.
func (r *Reporter) Answer(ctx context.Context) Answer {
	answers, missing := r.question.DoAll(ctx, struct{}{})
	out := Answer{Nodes: make([]Node, 0, len(answers)), Missing: append([]string{}, missing...)}
	for _, a := range answers {
		a.Body.Node = a.Node
		out.Nodes = append(out.Nodes, a.Body)
	}
	return out
}
