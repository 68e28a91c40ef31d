// Package testkit provides the fixtures that the tests of all packages share: a virtual clock with
// an in-memory network, helpers that wait for a condition, and test selection by tier.
// TESTING.md describes the tiers.
package testkit

import (
	"errors"
	"testing"
	"time"
)

// Patience is the timeout when waiting for a condition. Tests check that something happens, not how
// fast.
const Patience = 90 * time.Second

// maxPollInterval is the longest pause between two checks of a condition.
const maxPollInterval = 100 * time.Millisecond

// Eventually calls check until it returns nil, and fails the test if that takes longer than
// Patience. It works on the real clock and on the virtual clock.
func Eventually(t testing.TB, what string, check func() error) {
	t.Helper()
	poll(t, Patience, what, check)
}

func poll(t testing.TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for pause := time.Millisecond; ; pause = min(2*pause, maxPollInterval) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting until %s: %v", timeout, what, err)
		}
		time.Sleep(pause)
	}
}

// Until is like Eventually, but for a boolean condition.
func Until(t testing.TB, what string, holds func() bool) {
	t.Helper()
	Within(t, Patience, what, holds)
}

// Within is like Until, but with a custom timeout. Use it on the virtual clock when one of muster's
// own timeouts would eventually satisfy the condition for the wrong reason.
func Within(t testing.TB, timeout time.Duration, what string, holds func() bool) {
	t.Helper()
	poll(t, timeout, what, func() error {
		if !holds() {
			return errors.New("the condition is still false")
		}
		return nil
	})
}
