package rewrite_test

import (
	"os"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	if os.Getenv(eraserEnv) != "" {
		eraserMain()
		return
	}
	if os.Getenv(compactorEnv) != "" {
		compactorMain()
		return
	}
	goleak.VerifyTestMain(m)
}
