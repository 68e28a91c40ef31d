package catalogue

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
)

// Checksum returns the muster_checksum of a meta.json, which covers the fields that decide whose queries read the block.
// It is part of the bucket's format. Thanos and older releases ignore it, and their blocks have none.
func Checksum(id ulid.ULID, minTime, maxTime, resolution int64, external map[string]string) string {
	fields := fmt.Sprint(id.String(), " ", minTime, maxTime, resolution, model.LabelsToSignature(external))
	return fmt.Sprintf("%016x", xxhash.Sum64String(fields))
}
