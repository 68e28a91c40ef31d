package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// readServerNumber reads the number that distinguishes this node's Raft server ID from its former
// IDs (Member.server). It is kept in the file raft/server, because Raft needs its ID before any
// state is available. A missing file means 0: the node has never discarded its control state.
func readServerNumber(path string) (uint64, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the raft server number: %w", err)
	}
	number, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read the raft server number: %s: %w", path, err)
	}
	return number, nil
}

// SaveServerNumber saves the number that distinguishes this node's Raft server ID from its former
// IDs, for the next start of Raft.
func (h *Host) SaveServerNumber(number uint64) error {
	if number == 0 {
		return nil
	}
	if err := durable.WriteFile(h.Path("server"), fmt.Appendf(nil, "%d\n", number)); err != nil {
		return fmt.Errorf("save the raft server number: %w", err)
	}
	return nil
}
