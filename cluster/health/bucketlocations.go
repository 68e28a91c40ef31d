package health

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// BucketLocations returns a hash of the set of addresses at which the members use the bucket, or "" if they report none.
// In a move to another bucket, it changes with the first and the last member.
func BucketLocations(healths []*clusterpb.Health) string {
	var all []string
	for _, h := range healths {
		if location := h.GetReport().GetCatalogue().GetClaim().GetLocation(); location != "" {
			all = append(all, location)
		}
	}
	if len(all) == 0 {
		return ""
	}
	slices.Sort(all)
	sum := sha256.Sum256([]byte(strings.Join(slices.Compact(all), "\n")))
	return hex.EncodeToString(sum[:8])
}
