package ingest

import (
	"context"
	"log/slog"
	"testing"

	"github.com/klauspost/compress/zstd"
	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/pool"
)

// TestMain makes tests fail if they read released memory or leak a goroutine.
func TestMain(m *testing.M) {
	pool.PoisonReleased.Store(true)
	// Initialize the zstd decoder here, because a decoder initialized inside a synctest bubble
	// cannot be used by other tests.
	a := admit.New(admit.Config{}.WithDefaults(), slog.New(slog.DiscardHandler), nil)
	enc, _ := zstd.NewWriter(nil)
	body := pool.Get(100)
	body.B = enc.EncodeAll([]byte("x"), body.B)
	plain, memory, err := a.Decode(context.Background(), "", admit.Zstandard, remoteWrite1.frames, body)
	if err != nil {
		panic(err)
	}
	plain.Release()
	body.Release()
	memory.Release()
	_ = enc.Close()
	goleak.VerifyTestMain(m)
}
