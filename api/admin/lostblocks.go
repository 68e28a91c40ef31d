package admin

// The routes of `muster bucket losses` and `muster bucket withdraw-loss`.
const (
	LostBlocksRoute   = "GET /api/v1/bucket/losses"
	WithdrawLossRoute = "POST /api/v1/bucket/withdraw-loss"
)

// LossWithdrawal is the request of WithdrawLossRoute.
type LossWithdrawal struct {
	Blocks []string `json:"blocks"`
	// Undo reports the losses again.
	Undo bool `json:"undo,omitempty"`
}

// LostBlocks is the response of both routes. After a withdrawal, it has the named blocks in their former state.
type LostBlocks struct {
	Blocks []LostBlock `json:"blocks"`
	DryRun bool        `json:"dry_run,omitempty"`
}

// LostBlock is a missing or damaged block of the bucket.
type LostBlock struct {
	ID     string `json:"id"`
	Tenant string `json:"tenant"`
	// State is restoring, lost, accepted or withdrawn.
	State   string `json:"state"`
	MinTime int64  `json:"min_time"`
	MaxTime int64  `json:"max_time"`
	Samples uint64 `json:"samples"`
	// Damage is empty if the block is missing.
	Damage string `json:"damage,omitempty"`
}
