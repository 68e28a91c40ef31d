package state

import (
	"errors"
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxCommand is the maximum size of an encoded command, in bytes. The largest commands are a move
// of all 65,536 slots of a ring, at 40 bytes per slot, and a restore of 100,000 tenants, at 200
// bytes per tenant.
const maxCommand = 32 << 20

// ErrCommandTooLarge means that a command is larger than a log entry may be.
var ErrCommandTooLarge = errors.New("command too large")

// EncodeCommand encodes a command for the Raft log.
func EncodeCommand(cmd *clusterpb.Command) ([]byte, error) {
	if n := cmd.SizeVT(); n > maxCommand {
		return nil, fmt.Errorf("encode command of %d bytes: %w", n, ErrCommandTooLarge)
	}
	b, err := cmd.MarshalVT()
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	return b, nil
}

// ParseCommand decodes what EncodeCommand wrote. It keeps no reference to b.
func ParseCommand(b []byte) (*clusterpb.Command, error) {
	if len(b) > maxCommand {
		return nil, fmt.Errorf("parse command of %d bytes: %w", len(b), ErrCommandTooLarge)
	}
	cmd := &clusterpb.Command{}
	if err := cmd.UnmarshalVT(b); err != nil {
		return nil, fmt.Errorf("parse command: %w", err)
	}
	return cmd, nil
}
