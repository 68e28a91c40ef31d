package memory

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachFractionOfOneGibibyte(t *testing.T) {
	const budget = 1 << 30
	for name, c := range map[string]struct {
		fraction Fraction
		bytes    int64
	}{
		"AllReads":           {AllReads, budget / 64 * 32},
		"MinAllReads":        {MinAllReads, budget / 64 * 3},
		"LargeReads":         {LargeReads, budget / 64 * 28},
		"MinLargeReads":      {MinLargeReads, budget / 64 * 2},
		"MinSmallReads":      {MinSmallReads, budget / 64},
		"TenantReads":        {TenantReads, budget / 64 * 16},
		"Borrowing":          {Borrowing, budget / 64 * 32 / 8},
		"Parameters":         {Parameters, budget / 64 * 8},
		"ResultCache":        {ResultCache, budget / 64 * 2},
		"QueryChunks":        {QueryChunks, budget / 64 * 16 / 16},
		"SpillFile":          {SpillFile, 2 * budget},
		"WriteRequest":       {WriteRequest, budget / 16},
		"InflightWrites":     {InflightWrites, budget / 8},
		"PeerQueue":          {PeerQueue, budget / 16},
		"PeerQueues":         {PeerQueues, budget / 4},
		"Rules":              {Rules, budget / 8},
		"RuleOutbox":         {RuleOutbox, budget / 8 / 4},
		"BucketRewrite":      {BucketRewrite, budget / 8},
		"BucketIndexes":      {BucketIndexes, budget / 16},
		"LocalMerge":         {LocalMerge, budget / 16},
		"RemovedSeries":      {RemovedSeries, budget / 16},
		"FetchedTimestamps":  {FetchedTimestamps, (budget >> 11) * 32},
		"Garbage":            {Garbage, budget / 16},
		"Calm":               {Calm, budget / 8 * 3},
		"LimitGrowth":        {LimitGrowth, budget / 64 * 32},
		"CompactLate":        {CompactLate, budget / 8 * 5},
		"LimitLargeReads":    {LimitLargeReads, budget / 64 * 40},
		"LimitAllReads":      {LimitAllReads, budget / 64 * 44},
		"ClearCaches":        {ClearCaches, budget / 16 * 11},
		"Tight":              {Tight, budget / 8 * 6},
		"CompactLargest":     {CompactLargest, budget / 64 * (50 - 1)},
		"RefuseWithoutCause": {RefuseWithoutCause, budget / 64 * 50},
		"Critical":           {Critical, budget / 64 * 52},
		"RefuseWithCause":    {RefuseWithCause, budget / 64 * 56},
		"RefuseMembers":      {RefuseMembers, budget / 8 * 7},
		"RefuseWhileFreeing": {RefuseWhileFreeing, budget / 64 * 74},
		"Transient":          {Transient, budget / 4},
		"RefusalHysteresis":  {RefusalHysteresis, budget / 16},
		"TightHysteresis":    {TightHysteresis, budget / 64},
		"SteepRise":          {SteepRise, budget / 8},
		"StackNoise":         {StackNoise, budget / 256},
		"WorthCompacting":    {WorthCompacting, budget / 64},
		"Allowance":          {Allowance, budget / 64},
		"AllowancePerMinute": {AllowancePerMinute, budget / 64 * 2},
		"Negligible":         {Negligible, budget / 1024},
	} {
		require.Equal(t, c.bytes, c.fraction.Of(budget), name)
	}
}

func TestThresholdsAscend(t *testing.T) {
	require.IsIncreasing(t, []Fraction{
		Calm, LimitGrowth, LimitLargeReads, LimitAllReads, Tight, CompactLargest, RefuseWithoutCause, Critical, RefuseWithCause, RefuseWhileFreeing,
	})
	require.IsIncreasing(t, []Fraction{Calm, CompactLate, ClearCaches, Tight, RefuseMembers})
	require.GreaterOrEqual(t, RefuseMembers, RefuseWithCause, "senders are refused before members")
}

func TestAFractionIsRoundedOnlyOnce(t *testing.T) {
	require.EqualValues(t, 1200, Tight.Of(1600))
	require.EqualValues(t, 750, Tight.Of(1001))
	require.EqualValues(t, 6, StackNoise.Of(1600))
	require.Zero(t, Tight.Of(0))
	require.Positive(t, BucketIndexes.Of(math.MaxInt64))
}
