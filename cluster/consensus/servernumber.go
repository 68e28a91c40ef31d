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

// readServerNumber reads Member.server of the control state in raft/ from raft/server: Raft
// has to know its own id before it has a state. Without the file it is 0, that of control
// state that was never given up.
func readServerNumber(path string) (uint64, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read which server this is to raft: %w", err)
	}
	number, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read which server this is to raft: %s: %w", path, err)
	}
	return number, nil
}

// SaveServerNumber keeps Member.server for the next start of Raft.
func (h *Host) SaveServerNumber(number uint64) error {
	if number == 0 {
		return nil
	}
	if err := durable.WriteFile(h.Path("server"), fmt.Appendf(nil, "%d\n", number)); err != nil {
		return fmt.Errorf("save which server this is to raft: %w", err)
	}
	return nil
}
