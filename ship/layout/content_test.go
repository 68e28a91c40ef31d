package layout

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheHashOfASampleIsStable(t *testing.T) {
	require.Equal(t, uint64(0xe220a8397b1dcdaf), hashSample(0, 1))
}
