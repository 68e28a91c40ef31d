package admin

// TakeOverRoute is the route of `muster bucket take-over`.
const TakeOverRoute = "POST /api/v1/bucket/take-over"

// TakeOver is the response to `muster bucket take-over`.
type TakeOver struct {
	// Other describes the last renewal by another instance of the cluster, if that instance had the bucket.
	Other string `json:"other,omitempty"`
	// OtherAlive is true if this cluster has seen that instance renew.
	OtherAlive bool `json:"other_alive,omitempty"`
	// Marks is the number of deletion marks by copies of the cluster, which the next listing removes.
	Marks  int  `json:"marks"`
	DryRun bool `json:"dry_run,omitempty"`
}
